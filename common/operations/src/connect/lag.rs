//! The lag of sink connectors and their tasks, which is that of their consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use ottla_client::admin::{Admin, GroupMember};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::TopicPartition;
use ottla_protocol::error_code::ErrorCode;
use tokio::time::{Instant, timeout_at};

use super::{Config, Connector};
use crate::lag::{Lags, committed_offsets};

/// The sinks that are asked about at one time.
const CONCURRENT_SINKS: usize = 8;

/// How a connector reads, if it is a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Subscription {
    group: String,
    /// Empty with `topics.regex`.
    topics: Vec<String>,
    /// Whether it reads a partition without a committed offset from the start, as is the default.
    starts_at_earliest: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkLag {
    pub group: Option<String>,
    /// The records after the committed offsets, or why that is unknown.
    pub total: Result<i64, String>,
    /// By ID, for the tasks that are members of the group under their default client ID.
    pub tasks: BTreeMap<u32, i64>,
}

impl Subscription {
    /// Fails with the reason why the lag cannot be known.
    pub(super) fn of(name: &str, config: &Config) -> Result<Self, &'static str> {
        let get = |key: &str| config.get(key).map(|it| it.trim()).filter(|it| !it.is_empty());
        if get("consumer.override.bootstrap.servers").is_some() {
            return Err("the sink names brokers of its own");
        }
        let (group, topics) = (get("consumer.override.group.id"), get("topics"));
        if [group, topics].into_iter().flatten().any(|value| value.contains("${")) {
            return Err("its group or its topics come from a config provider");
        }
        let topics = topics.unwrap_or_default().split(',').map(str::trim);
        Ok(Self {
            group: group.map_or_else(|| format!("connect-{name}"), str::to_owned),
            topics: topics.filter(|it| !it.is_empty()).map(str::to_owned).collect(),
            starts_at_earliest: get("consumer.override.auto.offset.reset")
                .is_none_or(|it| it.eq_ignore_ascii_case("earliest")),
        })
    }

    /// The group also keeps the offsets of topics that the sink has read under an earlier config.
    /// `assigned` are the partitions of its members, if it is stable.
    fn may_read(&self, name: &TopicPartition, assigned: Option<&BTreeSet<TopicPartition>>) -> bool {
        match self.topics.is_empty() {
            true => assigned.is_none_or(|assigned| assigned.contains(name)),
            false => self.topics.iter().any(|it| **it == *name.topic),
        }
    }
}

impl SinkLag {
    /// `None` if the connector is no sink.
    pub fn unknown(connector: &Connector, reason: &str) -> Option<Self> {
        connector.is_sink().then(|| Self {
            group: connector.subscription.as_ref().ok().map(|it| it.group.clone()),
            total: Err(reason.to_owned()),
            tasks: BTreeMap::new(),
        })
    }
}

/// One entry for each connector, which is `None` unless it is a sink. The caller has checked that
/// the brokers are those of the worker.
pub async fn sink_lags(
    admin: &Admin,
    connectors: &[Connector],
    time_limit: Duration,
) -> Vec<Option<SinkLag>> {
    let deadline = Instant::now() + time_limit;
    let mut asked: Vec<BoxFuture<'_, Option<SinkLag>>> = Vec::new();
    for connector in connectors {
        asked.push(sink_lag(admin, connector, deadline).boxed());
    }
    stream::iter(asked).buffered(CONCURRENT_SINKS).boxed().collect().await
}

async fn sink_lag(admin: &Admin, connector: &Connector, deadline: Instant) -> Option<SinkLag> {
    let mut lag = SinkLag::unknown(connector, "the brokers have not answered in time")?;
    let subscription = match &connector.subscription {
        Ok(subscription) => subscription,
        Err(reason) => return SinkLag::unknown(connector, reason),
    };
    let (members, unread) = match timeout_at(deadline, read(admin, subscription)).await {
        Ok(Ok(read)) => read,
        Ok(Err(error)) => return SinkLag::unknown(connector, &error.to_string()),
        Err(_) => return Some(lag),
    };
    lag.total = match unread.iter().find(|(_, unread)| unread.is_none()) {
        Some((name, _)) if !subscription.starts_at_earliest => Err(format!(
            "the offsets of {name} are unknown; with its auto.offset.reset, it has to commit first"
        )),
        Some((name, _)) => Err(format!("the offsets of {name} are unknown")),
        None if unread.is_empty() && !members.is_empty() => Err("it reads no partition".to_owned()),
        None if unread.is_empty() => Err("its group has neither members nor offsets".to_owned()),
        None => Ok(unread.values().flatten().sum()),
    };
    let prefix = format!("connector-consumer-{}-", connector.name);
    for member in &members {
        let id = member.client_id.strip_prefix(&prefix).and_then(|id| id.parse::<u32>().ok());
        let sum: Option<i64> = member.assignment.iter().map(|name| *unread.get(name)?).sum();
        lag.tasks.extend(id.zip(sum));
    }
    Some(lag)
}

type Unread = BTreeMap<TopicPartition, Option<i64>>;

async fn read(
    admin: &Admin,
    subscription: &Subscription,
) -> Result<(Vec<GroupMember>, Unread), ClientError> {
    let Subscription { group, topics, starts_at_earliest } = subscription;
    let described = match admin.describe_group(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => None,
        described => Some(described?),
    };
    let is_stable = described.as_ref().is_some_and(|it| it.state == "Stable");
    let mut members = described.map(|it| it.members).unwrap_or_default();
    let mut offsets = committed_offsets(admin, group).await?;
    // The worker's own config may name another group.
    if members.is_empty() && offsets.is_empty() {
        return Ok((members, Unread::new()));
    }
    let mut names: BTreeSet<TopicPartition> = BTreeSet::new();
    for member in &members {
        names.extend(member.assignment.iter().cloned());
    }
    offsets.retain(|name, _| subscription.may_read(name, is_stable.then_some(&names)));
    names.extend(offsets.keys().cloned());
    for topic in topics {
        let count = match admin.cluster().topic(topic).await {
            Err(ClientError::UnknownTopic { .. }) => 0,
            found => found?.partitions_count(),
        };
        for number in 0..count {
            names.insert(TopicPartition::new(topic.as_str(), number));
        }
    }
    if *starts_at_earliest {
        for name in &names {
            offsets.entry(name.clone()).or_insert(0);
        }
    }
    // During a rebalance a member without partitions would seem to have no lag.
    members.retain(|_| is_stable);
    let lags = Lags::between(admin, offsets).await;
    Ok((members, names.into_iter().map(|name| (name.clone(), lags.lag(&name))).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sink_may_override_its_group_and_its_brokers() {
        let group = |key: &str, value: &str| {
            let config = Config::from([(format!("consumer.override.{key}"), value.to_owned())]);
            Subscription::of("a b", &config).map(|it| it.group).ok()
        };
        assert_eq!(group("client.id", "x").as_deref(), Some("connect-a b"));
        assert_eq!(group("group.id", " own ").as_deref(), Some("own"));
        assert_eq!(group("group.id", "${env:GROUP}"), None);
        assert_eq!(group("bootstrap.servers", "other:9092"), None);
    }

    #[test]
    fn the_topics_of_an_earlier_config_do_not_count() {
        let (old, new) = (TopicPartition::new("old", 0), TopicPartition::new("new", 0));
        let assigned = BTreeSet::from([new.clone()]);
        for key in ["topics", "topics.regex"] {
            let config = Config::from([(key.to_owned(), "new".to_owned())]);
            let subscription = Subscription::of("a", &config).unwrap();
            assert!(!subscription.may_read(&old, Some(&assigned)), "{key}");
            assert!(subscription.may_read(&new, Some(&assigned)), "{key}");
            assert!(subscription.may_read(&new, None), "{key}");
        }
    }
}
