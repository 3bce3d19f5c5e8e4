//! Repairs of a restored tree from the image that a broker still holds.

use ottla_common::acl::{ResourcePattern, ResourceType};
use ottla_common::types::{BrokerId, TopicId, Uuid};

use super::*;

fn partition(leader_epoch: i32, isr: &[i32]) -> PartitionImage {
    PartitionImage {
        replicas: vec![BrokerId(1), BrokerId(2)],
        leader: isr.first().copied().map(BrokerId),
        leader_epoch,
        isr: isr.iter().copied().map(BrokerId).collect(),
        state_version: 4,
        state_mzxid: Zxid(9),
        ..PartitionImage::default()
    }
}

fn with_topic(image: MetadataImage, id: u8, partitions: Vec<PartitionImage>) -> MetadataImage {
    let (name, id): (Arc<str>, TopicId) = (format!("t{id}").into(), Uuid([id; 16]));
    let czxid = Zxid(5);
    let topic = TopicImage { name: name.clone(), id, partitions, node_version: 0, czxid };
    let mut image = image;
    image.topic_names.insert(id, name.clone());
    image.topics.insert(name, Arc::new(topic));
    image
}

fn one_topic(partitions: Vec<PartitionImage>) -> MetadataImage {
    with_topic(MetadataImage::default(), 1, partitions)
}

fn written(plan: &Plan, at: &str) -> Option<Vec<u8>> {
    plan.changes.iter().flat_map(|change| &change.ops).find_map(|op| match op {
        Op::Create { path, data, .. } | Op::SetData { path, data, .. } if path == at => {
            Some(data.clone())
        }
        _ => None,
    })
}

fn written_state(plan: &Plan) -> Option<PartitionState> {
    let data = written(plan, &PartitionState::path("t1", 0))?;
    Some(PartitionState::decode(&data).unwrap())
}

#[test]
fn a_tree_that_lacks_nothing_is_left_alone() {
    let image = one_topic(vec![partition(3, &[1, 2])]);
    let plan = Plan::of(&image, &image);
    assert!(plan.changes.is_empty() && plan.returned_topics.is_empty(), "{plan:?}");
}

#[test]
fn a_topic_comes_back_with_its_id_and_in_sync_replicas_and_without_a_leader() {
    let known = one_topic(vec![partition(3, &[2])]);
    let plan = Plan::of(&known, &MetadataImage::default());
    let topic = TopicAssignment::decode(&written(&plan, "/brokers/topics/t1").unwrap()).unwrap();
    assert_eq!(topic.topic_id, Uuid([1; 16]));
    let state = written_state(&plan).unwrap();
    assert_eq!((state.leader, state.leader_epoch, state.isr), (None, 3, vec![BrokerId(2)]));
    let repaired = one_topic(vec![PartitionImage { leader: None, ..partition(3, &[2]) }]);
    assert!(Plan::of(&known, &repaired).changes.is_empty(), "the next broker finds it done");
}

#[test]
fn replicas_that_had_left_the_isr_are_not_in_sync_again() {
    let (known, tree) = (partition(3, &[1]), partition(3, &[1, 2]));
    let plan = Plan::of(&one_topic(vec![known]), &one_topic(vec![tree]));
    assert_eq!(written_state(&plan).unwrap().isr, [BrokerId(1)]);
}

#[test]
fn a_leader_epoch_is_never_lowered() {
    let (known, tree) = (partition(3, &[1]), partition(4, &[2]));
    let plan = Plan::of(&one_topic(vec![known]), &one_topic(vec![tree]));
    assert_eq!(written_state(&plan), None);
}

#[test]
fn partitions_that_were_added_come_back() {
    let known = one_topic(vec![partition(3, &[1]), partition(0, &[2])]);
    let plan = Plan::of(&known, &one_topic(vec![partition(3, &[1])]));
    assert!(written(&plan, &PartitionState::path("t1", 1)).is_some());
    let topic = TopicAssignment::decode(&written(&plan, "/brokers/topics/t1").unwrap()).unwrap();
    assert_eq!(topic.partitions.len(), 2);
}

#[test]
fn a_topic_that_only_the_tree_has_is_deleted_only_with_a_known_tombstone() {
    let tree = one_topic(vec![partition(0, &[1])]);
    let plan = Plan::of(&MetadataImage::default(), &tree);
    assert!(plan.changes.is_empty());
    assert_eq!(plan.returned_topics, [Arc::from("t1")]);
    let mut known = MetadataImage::default();
    let tombstone = DeletedTopic::new("t1", Default::default());
    known
        .deleted_topics
        .insert(Uuid([1; 16]), Guarded { value: Arc::new(tombstone), node_version: 0 });
    let plan = Plan::of(&known, &tree);
    assert!(plan.returned_topics.is_empty());
    let is_deletion = |op: &Op| matches!(op, Op::DeleteRecursive { .. });
    assert!(plan.changes.iter().flat_map(|change| &change.ops).any(is_deletion));
}

#[test]
fn an_override_that_was_taken_away_deletes_no_records_again() {
    let mut tree = one_topic(vec![partition(0, &[1])]);
    let known = tree.clone();
    let overrides = Overrides::from([("retention.ms".to_owned(), "1000".to_owned())]);
    let config = Guarded { value: Arc::new(overrides), node_version: 2 };
    tree.topic_configs.insert("t1".into(), config);
    let plan = Plan::of(&known, &tree);
    let config = ConfigOverrides::decode(&written(&plan, "/config/topics/t1").unwrap()).unwrap();
    assert!(config.config.is_empty());
}

#[test]
fn a_block_of_producer_ids_is_never_given_out_again() {
    let with = |last| {
        let value = ProducerIdBlock { broker_id: BrokerId(1), first: last - 999, last };
        let producer_ids = Some(Guarded { value, node_version: 1 });
        MetadataImage { producer_ids, ..MetadataImage::default() }
    };
    let last = |known: &MetadataImage, tree: &MetadataImage| {
        let data = written(&Plan::of(known, tree), ProducerIdBlock::PATH)?;
        Some(ProducerIdBlock::decode(&data).unwrap().last)
    };
    assert_eq!(last(&with(3999), &MetadataImage::default()), Some(3999));
    assert_eq!(last(&with(3999), &with(999)), Some(3999));
    assert_eq!(last(&with(999), &with(3999)), None);
}

#[test]
fn users_and_tokens_are_written_back_and_withdrawn_ones_stay_withdrawn() {
    let image_with = |name: &str| {
        let mut image = MetadataImage::default();
        let user = ottla_common::principal::Principal::user(name);
        let token = DelegationToken {
            id: name.to_owned(),
            owner: user.clone(),
            requester: user,
            renewers: Vec::new(),
            issued_at_ms: 1,
            expires_at_ms: 2,
            max_at_ms: 3,
            has_no_groups: false,
        };
        let configs = Overrides::from([("SCRAM-SHA-256".to_owned(), "salt=".to_owned())]);
        let (token, configs) = (Arc::new(token), Arc::new(configs));
        image.delegation_tokens.insert(name.to_owned(), Guarded { value: token, node_version: 0 });
        let configs = Guarded { value: configs, node_version: 0 };
        image.other_configs.insert((ConfigKind::Users, name.to_owned()), configs);
        image
    };
    let plan = Plan::of(&image_with("new"), &image_with("old"));
    let configs = |name| {
        let data = written(&plan, &ConfigOverrides::path(ConfigKind::Users, name)).unwrap();
        ConfigOverrides::decode(&data).unwrap().config.len()
    };
    assert_eq!((configs("new"), configs("old")), (1, 0));
    assert!(written(&plan, &DelegationToken::path("new")).is_some());
    let deletion = Op::Delete { path: DelegationToken::path("old"), version: Some(0) };
    assert!(plan.changes.iter().any(|change| change.ops.contains(&deletion)));
}

#[test]
fn acls_are_restored_and_revoked_ones_do_not_come_back() {
    let pattern = |name: &str| ResourcePattern::literal(ResourceType::Topic, name);
    let with_acls = |acls: [(&str, &str); 3]| {
        let mut image = MetadataImage::default();
        for (name, principal) in acls {
            let mut entries = ResourceAcls::closed().0;
            entries[0].principal = principal.to_owned();
            Arc::make_mut(&mut image.acls).set(pattern(name), entries);
            image.acl_node_versions.insert(pattern(name), 3);
        }
        image
    };
    let known = with_acls([("same", "User:a"), ("changed", "User:b"), ("new", "User:a")]);
    let tree = with_acls([("same", "User:a"), ("changed", "User:a"), ("revoked", "User:a")]);
    let plan = Plan::of(&known, &tree);
    for name in ["changed", "new"] {
        let data = written(&plan, &ResourceAcls::path(&pattern(name))).unwrap();
        assert_eq!(ResourceAcls::decode(&data).unwrap().0, known.acls.entries(&pattern(name)));
    }
    let revoked = Op::Delete { path: "/kafka-acl/Topic/revoked".to_owned(), version: Some(3) };
    assert!(plan.changes.iter().any(|change| change.ops == [revoked.clone()]));
    assert_eq!(plan.changes.len(), 3);
}

#[test]
fn roles_are_restored_and_removed_members_do_not_come_back() {
    let with_roles = |roles: [(&str, &str); 3]| {
        let mut image = MetadataImage::default();
        for (name, user) in roles {
            let users = [user.to_owned()].into();
            let role = ottla_common::acl::Role { users, ..Default::default() };
            Arc::make_mut(&mut image.acls).set_role(name.to_owned(), Some(Arc::new(role)));
            image.role_node_versions.insert(name.to_owned(), 3);
        }
        image
    };
    let known = with_roles([("same", "a"), ("changed", "b"), ("new", "a")]);
    let plan = Plan::of(&known, &with_roles([("same", "a"), ("changed", "a"), ("deleted", "a")]));
    for name in ["changed", "new"] {
        let data = written(&plan, &StoredRole::path(name)).unwrap();
        assert_eq!(StoredRole::decode(&data).ok().as_ref(), known.acls.role(name));
    }
    let deleted = Op::Delete { path: StoredRole::path("deleted"), version: Some(3) };
    assert!(plan.changes.iter().any(|change| change.ops.contains(&deleted)));
    assert_eq!(plan.changes.len(), 3);
}
