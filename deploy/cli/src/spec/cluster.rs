//! The requests of `apply` and `export`: reads what a cluster has, and checks and makes changes.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use ottla_client::admin::{
    Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource,
    NewPartitions, Results,
};
use ottla_common::acl::{AclBinding, AclFilter};
use ottla_common::internal_topics::{GuardedTopic, SCHEMAS};
use ottla_common::kafka_client::ClientError;
use ottla_common::role_requests::RoleChange;
use ottla_operations::{OperationError, balance, reassignment, replication_factor, topics};
use ottla_protocol::ErrorCode;

use super::changes::{Action, Change, Setting};
use super::{Line, Located, ResourceSpec, Spec};

/// Reads what a cluster has: everything, or only what is needed to compare it with `file`, since a
/// user may have rights to no more.
pub(crate) async fn read(admin: &Admin, file: Option<&Spec>) -> Result<Spec, ClientError> {
    match read_once(admin, file).await {
        // It has left the cluster meanwhile.
        Err(ClientError::UnknownBroker { .. }) => read_once(admin, file).await,
        read => read,
    }
}

async fn read_once(admin: &Admin, file: Option<&Spec>) -> Result<Spec, ClientError> {
    let is_named = |resource: &_| file.is_none_or(|file| file.resources.contains_key(resource));
    let mut described = topics::describe(admin, &[]).await?;
    match admin.list_partition_reassignments().await {
        Ok(moving) => balance::without_removed(&mut described, &moving),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {}
        Err(error) => return Err(error),
    }
    let mut spec = Spec::default();
    for topic in &described {
        let resource = ConfigResource::topic(topic.name.as_deref().unwrap_or_default());
        // Brokers create their own topics, with the sizes of their own configs.
        let is_internal =
            topic.is_internal || GuardedTopic::named(&resource.name, SCHEMAS).is_some();
        if !is_internal || (file.is_some() && is_named(&resource)) {
            spec.resources.insert(resource, sizes_of(topic));
        }
    }
    let metadata = admin.cluster().metadata();
    let mut others = vec![ConfigResource::all_brokers()];
    others.extend(metadata.brokers.keys().copied().map(ConfigResource::broker));
    others.extend(groups(admin, file).await?);
    spec.resources.extend(others.into_iter().map(|resource| (resource, ResourceSpec::default())));

    let named: Vec<_> = spec.resources.keys().filter(|it| is_named(it)).cloned().collect();
    let mut registry_topics = Vec::new();
    for (resource, entries) in admin.describe_configs(&named, None).await? {
        let entries = entries?;
        let schemas = entries.iter().find(|entry| entry.name == "schema.registry.topic");
        registry_topics.extend(schemas.and_then(|it| it.value.clone()).map(ConfigResource::topic));
        let values = own_values(&resource, entries);
        spec.resources.entry(resource).or_default().values = values;
    }
    for topic in registry_topics.iter().filter(|topic| file.is_none() || !is_named(topic)) {
        spec.resources.remove(topic);
    }
    if let Some(file) = file {
        let schemas = registry_topics.first().map_or(SCHEMAS, |topic| topic.name.as_str());
        hide_configs_of_internal_topics(&mut spec, file, schemas);
    }
    if file.is_none_or(|file| file.acls.is_some() || file.roles.is_some()) {
        spec.acls = acls(admin).await?;
    }
    if spec.acls.is_some() {
        let listing = spec.listing.insert(ottla_operations::acls::roles(admin).await?);
        for (name, role) in &listing.roles {
            spec.roles.get_or_insert_default().insert(name.clone(), unplaced((**role).clone()));
        }
    }
    if file.is_none_or(|file| file.quotas.is_some()) {
        let quotas = spec.quotas.get_or_insert_default();
        for found in admin.describe_client_quotas(&BTreeMap::new(), false).await? {
            let values = found.values.into_iter().map(|(key, it)| (key, unplaced(it.to_string())));
            let has = ResourceSpec { values: values.collect(), ..ResourceSpec::default() };
            quotas.insert(found.entity, has);
        }
    }
    Ok(spec)
}

/// Brokers set the configs of their own topics. Those that the file does not name are not pruned.
fn hide_configs_of_internal_topics(cluster: &mut Spec, file: &Spec, schemas: &str) {
    for (resource, wanted) in &file.resources {
        if resource.kind == ConfigResourceType::Topic
            && GuardedTopic::named(&resource.name, schemas).is_some()
            && let Some(has) = cluster.resources.get_mut(resource)
        {
            has.values.retain(|key, _| wanted.values.contains_key(key));
        }
    }
}

fn unplaced<T>(value: T) -> Located<T> {
    Located { value, line: 0 }
}

fn sizes_of(topic: &topics::Topic) -> ResourceSpec {
    let factors: BTreeSet<_> = topic.partitions.iter().map(|it| it.replica_nodes.len()).collect();
    let factor = factors.first().filter(|_| factors.len() == 1);
    ResourceSpec {
        partitions: i32::try_from(topic.partitions.len()).ok().map(unplaced),
        replication_factor: factor.and_then(|factor| i16::try_from(*factor).ok()).map(unplaced),
        ..ResourceSpec::default()
    }
}

/// The groups of the file, which need not exist yet, or all that have configs.
async fn groups(admin: &Admin, file: Option<&Spec>) -> Result<Vec<ConfigResource>, ClientError> {
    const GROUP: ConfigResourceType = ConfigResourceType::Group;
    if let Some(file) = file {
        return Ok(file.resources.keys().filter(|it| it.kind == GROUP).cloned().collect());
    }
    match admin.list_config_resources(&[GROUP]).await {
        // Kafka before 4.1 cannot list them.
        Err(ClientError::UnsupportedVersion { .. } | ClientError::Wire { .. }) => Ok(Vec::new()),
        listed => listed,
    }
}

/// The configs that are set on the resource itself, without secrets.
fn own_values(
    resource: &ConfigResource,
    entries: Vec<ConfigEntry>,
) -> BTreeMap<String, Located<String>> {
    let own = match resource.kind {
        ConfigResourceType::Topic => ConfigSource::DynamicTopic,
        ConfigResourceType::Group => ConfigSource::Group,
        _ if resource.name.is_empty() => ConfigSource::DynamicDefaultBroker,
        _ => ConfigSource::DynamicBroker,
    };
    let ignored = entries.iter().filter_map(|entry| {
        let (_, value) = entry.ignored().find(|(source, _)| *source == own)?;
        Some((entry.name.clone(), unplaced(value?.to_owned())))
    });
    let mut values: BTreeMap<_, _> = ignored.collect();
    let entries = entries.into_iter().filter(|entry| entry.source == own && !entry.is_sensitive);
    // A broker's config also takes its source from a synonym, which is the key that was set.
    let is_set = |entry: &ConfigEntry| entry.synonyms.first().is_none_or(|it| it.1 == entry.name);
    values.extend(entries.filter(is_set).filter_map(|it| Some((it.name, unplaced(it.value?)))));
    values
}

async fn acls(admin: &Admin) -> Result<Option<BTreeMap<AclBinding, Line>>, ClientError> {
    match admin.describe_acls(&AclFilter::default()).await {
        Ok(acls) => Ok(Some(acls.into_iter().map(|acl| (acl, 0)).collect())),
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Asks whether the cluster would make a change. It cannot tell for ACLs, nor for removals from
/// roles, which may depend on those.
pub(crate) async fn check(admin: &Admin, change: &Change) -> Result<(), OperationError> {
    match change.action {
        Action::ChangeRole { change: RoleChange::Remove(_) | RoleChange::Delete, .. } => Ok(()),
        _ => request(admin, change, true).await,
    }
}

/// Makes changes that [share a request](Change::shares_request).
pub(crate) async fn make(admin: &Admin, changes: &[Change]) -> Result<(), OperationError> {
    let (mut added, mut removed) = (Vec::new(), Vec::new());
    for change in changes {
        match &change.action {
            Action::AddAcl(acl) => added.push(acl.clone()),
            Action::RemoveAcl(acl) => removed.push(AclFilter::from(acl.clone())),
            _ => request(admin, change, false).await?,
        }
    }
    if !added.is_empty() {
        admin.create_acls(&added).await?;
    }
    if !removed.is_empty() {
        admin.delete_acls(&removed).await?;
    }
    Ok(())
}

/// Does nothing for an ACL.
async fn request(admin: &Admin, change: &Change, checks_only: bool) -> Result<(), OperationError> {
    let settings = change.settings.iter();
    match &change.action {
        Action::CreateTopic(topic) => {
            all(admin.create_topics(slice::from_ref(topic), checks_only).await?)?;
        }
        Action::AddPartitions { topic, total } => {
            let more = NewPartitions { topic: topic.clone(), total: *total, assignments: None };
            all(admin.create_partitions(&[more], checks_only).await?)?;
        }
        Action::SetReplicationFactor { topic, factor } => {
            let factor = usize::from(factor.unsigned_abs());
            let plan = replication_factor::plan(admin, topic, factor).await?;
            if !checks_only && !plan.partitions.is_empty() {
                reassignment::start(admin, &plan).await?;
            }
        }
        Action::AlterConfigs(resource) => {
            let configs = settings.map(|Setting { key, new, .. }| match new {
                Some(value) => ConfigChange::set(key, value),
                None => ConfigChange::delete(key),
            });
            let configs = [(resource.clone(), configs.collect())];
            all(admin.incremental_alter_configs(&configs, checks_only).await?)?;
        }
        Action::AlterQuotas(entity) => {
            let rate = |setting: &Setting| setting.new.as_ref()?.parse().ok();
            let rates: Vec<_> = settings.map(|it| (it.key.clone(), rate(it))).collect();
            admin.alter_client_quotas(entity, &rates, checks_only).await?;
        }
        Action::ChangeRole { name, change } => {
            admin.change_role(name, change.clone(), checks_only).await?;
        }
        Action::AddAcl(_) | Action::RemoveAcl(_) => {}
    }
    Ok(())
}

fn all<K, T>(results: Results<K, T>) -> Result<(), ClientError> {
    results.into_iter().try_for_each(|(_, result)| result.map(drop))
}
