//! ShareFetch and ShareAcknowledge against real brokers. The tests initialize share partitions
//! themselves, as the group coordinator would.

use std::time::Duration;

use ottla_broker::admin::TopicSpec;
use ottla_broker::admin::acls::AclChange;
use ottla_broker::controller::internal_topics::InternalTopic;
use ottla_common::acl::{
    AclEntry, AclOperation, HostPattern, Permission, ResourcePattern, ResourceType,
};
use ottla_common::clock::wall_time_ms;
use ottla_common::types::{SHARE_GROUP_STATE, TopicId};
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::find_coordinator::FindCoordinatorRequest;
use ottla_protocol::messages::incremental_alter_configs::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::produce::ProduceRequest;
use ottla_protocol::messages::share_acknowledge::ShareAcknowledgeRequest;
use ottla_protocol::messages::share_fetch::{ShareFetchRequest, ShareFetchResponse};
use ottla_protocol::records::{BatchBuilder, BatchOptions, RecordHeader};
use ottla_share::coordinator::StateCall;
use ottla_share::coordinator::calls::{Initialize, Summarize};
use ottla_share::state::{PartitionId, ShareKey};
use ottla_tests::brokers::Brokers;
use ottla_tests::polling::Polling;
use ottla_tests::raw::RawClient;

const TIMEOUT: Duration = Duration::from_secs(90);

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

/// No lock expires during a test, unless its group says so.
const PROPERTIES: [(&str, &str); 4] = [
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("group.share.min.record.lock.duration.ms", "1000"),
    ("group.share.max.record.lock.duration.ms", "600000"),
    ("group.share.record.lock.duration.ms", "600000"),
];

fn add<T: Default>(list: &mut Vec<T>) -> &mut T {
    list.push(T::default());
    list.last_mut().unwrap()
}

async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    Polling::every_ms(20, TIMEOUT).until(what, async || attempt().await.ok_or("nothing")).await
}

/// A cluster with the topic `jobs` of one partition, which the group `g` reads from offset 0.
struct Queue {
    brokers: Brokers,
    id: PartitionId,
}

impl Queue {
    async fn start(count: i16, properties: &[(&str, &str)], configs: &[(&str, &str)]) -> Self {
        let brokers =
            Brokers::start(count.into(), &[&PROPERTIES, properties].concat()).await.unwrap();
        let id = PartitionId { topic_id: TopicId::ZERO, partition: 0 };
        let mut queue = Self { brokers, id };
        queue.id.topic_id = queue.create("jobs", count, &[("retention.ms", "3600000")]).await;
        let admin = &queue.brokers.broker(1).parts().admin;
        admin.ensure_internal_topic(InternalTopic::ShareState).await.unwrap();
        let mut request = IncrementalAlterConfigsRequest::default();
        let resource = add(&mut request.resources);
        (resource.resource_type, resource.resource_name) = (32, "g".into());
        for (name, value) in configs {
            let config = add(&mut resource.configs);
            (config.name, config.value) = ((*name).into(), Some((*value).into()));
        }
        let response = queue.brokers.client(1).await.unwrap().call(1, &request).await.unwrap();
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
        queue.call(Initialize { state_epoch: 1, start_offset: 0 }).await;
        queue
    }

    async fn create(
        &self,
        name: &str,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) -> TopicId {
        let configs = configs.iter().map(|it| (it.0.into(), Some(it.1.into()))).collect();
        let spec = TopicSpec {
            name: name.into(),
            partitions: 1,
            replication_factor,
            configs,
            ..TopicSpec::default()
        };
        self.brokers.broker(1).parts().admin.create_topic(spec, false).await.unwrap().id
    }

    async fn leader_of(&self, topic: &str) -> i32 {
        let leads = |id: &i32| {
            self.brokers
                .broker(*id)
                .parts()
                .replicas
                .partition(topic, 0)
                .is_ok_and(|it| it.is_leader())
        };
        until("a broker leads", async || self.brokers.ids().find(leads)).await
    }

    /// Calls the share coordinator that FindCoordinator names.
    async fn call<C: StateCall>(&self, call: C) -> C::Answer {
        let key = ShareKey { group_id: "g".into(), id: self.id }.to_string();
        let find = FindCoordinatorRequest {
            key_type: 2,
            coordinator_keys: vec![key.into()],
            ..Default::default()
        };
        let request = C::request("g", &[(self.id, &call)]);
        let version = <C::Request as ottla_protocol::ApiRequest>::MAX_VERSION;
        until("the share coordinator answers", async || {
            let mut any = self.brokers.client(self.brokers.ids().next()?).await.unwrap();
            let found = any.call(6, &find).await.unwrap().coordinators[0].node_id;
            let mut client =
                self.brokers.client(self.brokers.ids().find(|id| *id == found)?).await.unwrap();
            C::answers(&client.call(version, &request).await.unwrap()).pop()?.1.ok()
        })
        .await
    }

    async fn until_start_is(&self, offset: i64) {
        let is_reached = async || (self.call(Summarize).await.start_offset == offset).then_some(());
        until("the start offset has moved", is_reached).await;
    }

    /// Appends one batch. Each record has a key, and perhaps the header `due`.
    async fn produce(&self, records: &[(&str, Option<i64>)]) {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for (key, due) in records {
            let headers = Vec::from_iter(due.map(|due| RecordHeader::new("due", due.to_string())));
            batch.append(wall_time_ms(), Some(key.as_bytes()), Some(b"job"), &headers).unwrap();
        }
        let mut request = ProduceRequest { acks: -1, timeout_ms: 60_000, ..Default::default() };
        let topic = add(&mut request.topic_data);
        topic.name = "jobs".into();
        add(&mut topic.partition_data).records = Some(batch.build().unwrap().into());
        let mut client = self.brokers.client(self.leader_of("jobs").await).await.unwrap();
        let response = client.call(9, &request).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    async fn member(&self, name: &'static str) -> Member {
        let client = self.brokers.client(self.leader_of("jobs").await).await.unwrap();
        Member { client, name, topic_id: self.id.topic_id, epoch: 0 }
    }
}

struct Member {
    client: RawClient,
    name: &'static str,
    topic_id: TopicId,
    epoch: i32,
}

impl Member {
    fn request(&mut self, acknowledged: &[(i64, i8)]) -> ShareFetchRequest {
        let mut request = ShareFetchRequest {
            group_id: Some("g".into()),
            member_id: Some(self.name.into()),
            share_session_epoch: self.epoch,
            max_wait_ms: 20,
            max_records: 100,
            ..ShareFetchRequest::default()
        };
        self.epoch += 1;
        let topic = add(&mut request.topics);
        topic.topic_id = self.topic_id;
        let partition = add(&mut topic.partitions);
        for (offset, kind) in acknowledged {
            let batch = add(&mut partition.acknowledgement_batches);
            (batch.first_offset, batch.last_offset) = (*offset, *offset);
            batch.acknowledge_types = vec![*kind];
        }
        request
    }

    /// Fetches until there are records. Returns their offsets and delivery counts.
    async fn take(&mut self) -> Vec<(i64, i16)> {
        until("records arrive", async || {
            let request = self.request(&[]);
            let acquired = acquired(&self.client.call(1, &request).await.unwrap());
            (!acquired.is_empty()).then_some(acquired)
        })
        .await
    }

    /// Sends a ShareAcknowledge, and returns the first error.
    async fn acknowledge(&mut self, acknowledged: &[(i64, i8)]) -> ErrorCode {
        let mut request = ShareAcknowledgeRequest {
            group_id: Some("g".into()),
            member_id: Some(self.name.into()),
            share_session_epoch: self.epoch,
            ..ShareAcknowledgeRequest::default()
        };
        self.epoch += 1;
        let topic = add(&mut request.topics);
        topic.topic_id = self.topic_id;
        let partition = add(&mut topic.partitions);
        for (offset, kind) in acknowledged {
            let batch = add(&mut partition.acknowledgement_batches);
            (batch.first_offset, batch.last_offset) = (*offset, *offset);
            batch.acknowledge_types = vec![*kind];
        }
        let response = self.client.call(2, &request).await.unwrap();
        let own = response.responses.first().map(|topic| topic.partitions[0].error_code);
        ErrorCode::from_code(own.unwrap_or(response.error_code))
    }
}

fn acquired(response: &ShareFetchResponse) -> Vec<(i64, i16)> {
    assert_eq!(response.error_code, 0, "{response:?}");
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let ranges = partitions.flat_map(|partition| &partition.acquired_records);
    ranges
        .flat_map(|it| (it.first_offset..=it.last_offset).map(|at| (at, it.delivery_count)))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_fetch_gets_no_record_after_its_right_has_ended() {
    let authorizer = [
        ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    for (resource_type, name) in [(ResourceType::Topic, "jobs"), (ResourceType::Group, "g")] {
        let queue = Queue::start(1, &authorizer, &[]).await;
        let mut a = queue.member("a").await;
        queue.produce(&[("x", None)]).await;
        assert_eq!(a.take().await, [(0, 1)]);
        let waiting = ShareFetchRequest { max_wait_ms: 30_000, ..a.request(&[(0, ACCEPT)]) };
        let sent = a.client.send(2, &waiting).await.unwrap();
        queue.until_start_is(1).await;

        let entry = |operation, permission| AclEntry {
            principal: "User:*".to_owned(),
            host: HostPattern::any(),
            operation,
            permission,
        };
        let entries = vec![
            entry(AclOperation::All, Permission::Allow),
            entry(AclOperation::Read, Permission::Deny),
        ];
        let change = (ResourcePattern::literal(resource_type, name), AclChange::Add(entries));
        queue.brokers.broker(1).parts().admin.change_acls(&[change]).await.remove(0).unwrap();
        queue.produce(&[("y", None)]).await;
        assert_eq!(acquired(&a.client.receive::<ShareFetchRequest>(2, sent).await.unwrap()), []);
        queue.brokers.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_end_with_their_session_or_their_connection() {
    let queue = Queue::start(1, &[], &[]).await;
    let (mut a, mut b) = (queue.member("a").await, queue.member("b").await);
    assert_eq!(a.acknowledge(&[]).await, ErrorCode::InvalidShareSessionEpoch);
    assert_eq!(a.acknowledge(&[]).await, ErrorCode::ShareSessionNotFound);
    a.epoch = 0;
    let early = a.request(&[(0, ACCEPT)]);
    assert_eq!(
        a.client.call(2, &early).await.unwrap().error_code,
        ErrorCode::InvalidRequest.code()
    );

    // A waiting fetch gets the records as they arrive.
    a.epoch = 0;
    let waiting = ShareFetchRequest { max_wait_ms: 30_000, ..a.request(&[]) };
    let sent = a.client.send(2, &waiting).await.unwrap();
    queue.produce(&[("x", None); 4]).await;
    let response = a.client.receive::<ShareFetchRequest>(2, sent).await.unwrap();
    assert_eq!(acquired(&response), [(0, 1), (1, 1), (2, 1), (3, 1)]);
    assert_eq!(response.acquisition_lock_timeout_ms, 600_000);

    let renewal = ShareFetchRequest { is_renew_ack: true, ..a.request(&[(3, 4)]) };
    assert_eq!(
        a.client.call(2, &renewal).await.unwrap().error_code,
        ErrorCode::InvalidRequest.code()
    );
    let renewal = ShareFetchRequest { max_bytes: 0, max_records: 0, max_wait_ms: 0, ..renewal };
    let response = a.client.call(2, &renewal).await.unwrap();
    assert_eq!(response.responses[0].partitions[0].acknowledge_error_code, 0);

    a.epoch = -1;
    assert_eq!(a.acknowledge(&[(0, ACCEPT)]).await, ErrorCode::None);
    assert_eq!(b.take().await, [(1, 2), (2, 2), (3, 2)]);
    let piggybacked = b.request(&[(1, ACCEPT)]);
    b.client.call(2, &piggybacked).await.unwrap();
    assert_eq!(queue.call(Summarize).await.start_offset, 2, "stored before the answer");
    drop(b);
    let mut c = queue.member("c").await;
    assert_eq!(c.take().await, [(2, 3), (3, 3)]);

    // A reset of the offsets fences the leader's state.
    queue.call(Initialize { state_epoch: 2, start_offset: 3 }).await;
    assert_ne!(c.acknowledge(&[(2, ACCEPT)]).await, ErrorCode::None);
    assert_eq!(c.take().await, [(3, 1)]);
    queue.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_takes_effect_although_a_former_member_keeps_its_session() {
    let queue = Queue::start(1, &[], &[]).await;
    queue.produce(&[("x", None); 2]).await;
    let mut members = Vec::new();
    // The epoch stays the same if the group is deleted and made again.
    for (name, state_epoch) in [("a", 1), ("b", 2), ("c", 2)] {
        queue.call(Initialize { state_epoch, start_offset: 0 }).await;
        let mut member = queue.member(name).await;
        assert_eq!(member.take().await, [(0, 1), (1, 1)]);
        assert_eq!(member.acknowledge(&[(0, ACCEPT), (1, ACCEPT)]).await, ErrorCode::None);
        members.push(member);
    }
    queue.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledgements_delays_and_order_survive_new_leaders() {
    let configs = [("share.delivery.order", "key"), ("share.delay.header", "due")];
    let mut queue = Queue::start(3, &[], &configs).await;
    let tomorrow = Some(wall_time_ms() + 86_400_000);
    queue.produce(&[("w", tomorrow), ("x", None), ("y", None), ("x", None), ("y", None)]).await;
    let mut a = queue.member("a").await;
    assert_eq!(a.take().await, [(1, 1), (2, 1)]);
    assert_eq!(a.acknowledge(&[(1, ACCEPT)]).await, ErrorCode::None);
    let leader = queue.leader_of("jobs").await;
    let problems = queue.brokers.broker(leader).parts().problems.clone();
    let warns =
        async || problems.sentences().iter().any(|it| it.contains("retention.ms")).then_some(());
    until("the broker warns of retention", warns).await;

    queue.brokers.stop_broker(leader).await.unwrap();
    let mut b = queue.member("b").await;
    let offsets = |taken: Vec<(i64, i16)>| taken.into_iter().map(|it| it.0).collect::<Vec<_>>();
    assert_eq!(offsets(b.take().await), [2, 3]);
    assert_eq!(b.acknowledge(&[(2, ACCEPT), (3, ACCEPT)]).await, ErrorCode::None);
    assert_eq!(offsets(b.take().await), [4]);
    let summary = queue.call(Summarize).await;
    assert_eq!((summary.start_offset, summary.delivery_complete_count), (0, 3));
    queue.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn time_alone_brings_delayed_records_and_those_whose_lock_has_expired() {
    let configs = [("share.delay.header", "due"), ("share.record.lock.duration.ms", "1000")];
    let queue = Queue::start(1, &[], &configs).await;
    let due_ms = wall_time_ms() + 500;
    queue.produce(&[("x", Some(due_ms))]).await;
    let mut a = queue.member("a").await;
    for count in 1..=2 {
        let waiting = ShareFetchRequest { max_wait_ms: 30_000, ..a.request(&[]) };
        assert_eq!(acquired(&a.client.call(2, &waiting).await.unwrap()), [(0, count)]);
        assert!(wall_time_ms() >= due_ms);
    }
    queue.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn undeliverable_records_reach_the_dead_letter_topic_on_another_broker() {
    let configs =
        [("errors.deadletterqueue.topic.name", "dlq.jobs"), ("share.delivery.count.limit", "2")];
    let queue = Queue::start(2, &[], &configs).await;
    queue.produce(&[("x", None); 4]).await;
    let mut a = queue.member("a").await;
    a.take().await;
    assert_eq!(a.acknowledge(&[(0, REJECT)]).await, ErrorCode::None);
    queue.until_start_is(1).await;
    let leader = queue.leader_of("jobs").await;
    let problems = &queue.brokers.broker(leader).parts().problems;
    assert!(problems.sentences().concat().contains("the topic does not exist"));

    let enabled = ("errors.deadletterqueue.group.enable".into(), Some("true".into()));
    let other = ottla_common::types::BrokerId(3 - leader);
    let spec = TopicSpec {
        name: "dlq.jobs".into(),
        partitions: -1,
        replication_factor: -1,
        assignments: [(0, vec![other])].into(),
        configs: vec![enabled],
    };
    queue.brokers.broker(leader).parts().admin.create_topic(spec, false).await.unwrap();
    assert_eq!(a.acknowledge(&[(1, REJECT), (2, RELEASE), (3, ACCEPT)]).await, ErrorCode::None);
    assert_eq!(a.take().await, [(2, 2)]);
    assert_eq!(a.acknowledge(&[(2, RELEASE)]).await, ErrorCode::None);
    queue.until_start_is(4).await;
    let letters = queue.brokers.broker(other.0).parts().replicas.partition("dlq.jobs", 0).unwrap();
    assert_eq!((letters.high_watermark(), problems.sentences()), (2, Vec::new()));
    queue.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_broker_may_create_a_dead_letter_topic_with_its_own_prefix() {
    let properties = [
        ("errors.deadletterqueue.auto.create.topics.enable", "true"),
        ("errors.deadletterqueue.topic.name.prefix", "failed."),
    ];
    let configs = [("errors.deadletterqueue.topic.name", "failed.jobs")];
    let queue = Queue::start(1, &properties, &configs).await;
    queue.produce(&[("x", None)]).await;
    let mut a = queue.member("a").await;
    a.take().await;
    assert_eq!(a.acknowledge(&[(0, REJECT)]).await, ErrorCode::None);
    queue.until_start_is(1).await;
    let letters = queue.brokers.broker(1).parts().replicas.partition("failed.jobs", 0).unwrap();
    assert_eq!(letters.high_watermark(), 1);
    queue.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_state_topic_is_pruned_and_forgets_deleted_topics() {
    let properties = [
        ("share.coordinator.state.topic.prune.interval.ms", "50"),
        ("share.coordinator.cold.partition.snapshot.interval.ms", "50"),
        ("log.trash.retention.ms", "0"),
    ];
    let mut queue = Queue::start(1, &properties, &[]).await;
    queue.produce(&[("x", None); 3]).await;
    let mut a = queue.member("a").await;
    a.take().await;
    assert_eq!(a.acknowledge(&[(0, ACCEPT), (2, ACCEPT)]).await, ErrorCode::None);
    let until_it_keeps = async |queue: &Queue, records| {
        let state =
            queue.brokers.broker(1).parts().replicas.partition(SHARE_GROUP_STATE, 0).unwrap();
        let kept = || state.log().log_end_offset() - state.log().log_start_offset();
        until("the state topic is pruned", async || (kept() == records).then_some(())).await;
    };
    until_it_keeps(&queue, 1).await;
    queue.brokers.stop_broker(1).await.unwrap();
    queue.brokers.start_broker(1).await.unwrap();
    assert_eq!(queue.member("b").await.take().await.iter().map(|it| it.0).collect::<Vec<_>>(), [1]);
    let parts = queue.brokers.broker(1).parts();
    parts.admin.remove_topic(parts.image.load().topic("jobs").unwrap(), false).await.unwrap();
    until_it_keeps(&queue, 0).await;
    queue.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_records_are_acquired_while_responses_have_no_memory_for_them() {
    let queue = Queue::start(1, &[], &[]).await;
    let mut member = queue.member("a").await;
    queue.produce(&[("x", None)]).await;
    assert_eq!(member.take().await, [(0, 1)]);
    // Stands for members that have not read their records yet.
    let unread = &queue.brokers.broker(1).parts().unread;
    let mut others = unread.part();
    while let Some(allowance) = unread.records_allowance() {
        others.set(others.size() + allowance.max(1 << 16));
    }
    queue.produce(&[("y", None)]).await;
    let request = member.request(&[(0, ACCEPT)]);
    assert_eq!(acquired(&member.client.call(1, &request).await.unwrap()), []);
    queue.until_start_is(1).await;
    drop(others);
    assert_eq!(member.take().await, [(1, 1)]);
    queue.brokers.stop().await;
}
