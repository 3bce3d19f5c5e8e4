//! Finds configs that are set but cannot take effect, alone or because of another one. Brokers
//! accept them, as Kafka does. Commands that change configs warn of them, and so does `why`.

mod rules;

use std::time::Duration;

use ottla_client::admin::{
    Admin, ConfigChange, ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource,
};
use ottla_common::kafka_client::ClientError;
use ottla_common::types::BrokerId;
use ottla_protocol::ErrorCode;

use crate::configs;
use crate::history::within;
use rules::{DEAD_LETTER_TOPIC, DeadLetterFacts, TAKES_DEAD_LETTERS, Values};

pub use rules::{Ineffective, min_in_sync};

/// For each request after a change. That is made, so a silent broker must not hold the command.
const AFTER_CHANGE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub struct ConfigReview {
    pub found: Vec<Ineffective>,
    /// Why a part of the check was left out.
    pub failure: Option<ClientError>,
}

/// Checks all configs of a resource. For the defaults of all brokers, checks each running broker.
pub async fn review(admin: &Admin, resource: &ConfigResource, limit: Duration) -> ConfigReview {
    Check { admin, changes: &[], time_limit: limit, review: ConfigReview::default() }
        .run(resource)
        .await
}

/// The warnings that `changes` have brought about. They have just been made.
pub async fn after_change(
    admin: &Admin,
    resource: &ConfigResource,
    changes: &[ConfigChange],
) -> Vec<String> {
    if changes.is_empty() {
        return Vec::new();
    }
    let (time_limit, review) = (AFTER_CHANGE_TIMEOUT, ConfigReview::default());
    let review = Check { admin, changes, time_limit, review }.run(resource).await;
    let is_changed = |key: &String| changes.iter().any(|change| change.name == *key);
    let concerned = review.found.into_iter().filter(|each| each.keys.iter().any(is_changed));
    // Owners of topics seldom may see the brokers' configs, which few of their own depend on.
    let is_usual = |error: &ClientError| {
        resource.kind == ConfigResourceType::Topic
            && !changes.iter().any(closes_to_dead_letters)
            && error.code() == Some(ErrorCode::ClusterAuthorizationFailed)
    };
    let failure = review.failure.filter(|error| !is_usual(error));
    let unchecked =
        failure.map(|error| format!("not all configs were checked for their effect ({error})"));
    concerned.map(|each| each.sentence).chain(unchecked).collect()
}

fn closes_to_dead_letters(change: &ConfigChange) -> bool {
    let is_true = change.value.as_deref().is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
    change.name == TAKES_DEAD_LETTERS && !is_true
}

struct Check<'a> {
    admin: &'a Admin,
    /// Those that the brokers may not show yet.
    changes: &'a [ConfigChange],
    time_limit: Duration,
    review: ConfigReview,
}

impl Check<'_> {
    async fn run(mut self, resource: &ConfigResource) -> ConfigReview {
        let checked = match resource.kind {
            ConfigResourceType::Topic => self.topic(resource).await,
            ConfigResourceType::Group => self.group(resource).await,
            ConfigResourceType::Broker => self.brokers(resource).await,
            _ => Ok(()),
        };
        self.review.failure = checked.err().or(self.review.failure);
        self.review
    }

    async fn values(&self, resource: &ConfigResource) -> Result<Values, ClientError> {
        let describe = || configs::documented(self.admin, resource.clone(), self.time_limit);
        let entries = match self.changes {
            [] => describe().await?,
            // The broker that is asked may not know a new topic yet.
            _ => {
                within(self.time_limit, "DescribeConfigs", self.admin.cluster().retry(describe))
                    .await?
            }
        };
        Ok(Values::new(entries, resource.own_source(), self.changes))
    }

    /// Keeps the failure of a request without which the other rules still apply.
    fn optional<T>(&mut self, result: Result<T, ClientError>) -> Option<T> {
        result.map_err(|error| self.review.failure = Some(error)).ok()
    }

    fn running_brokers(&self) -> Vec<BrokerId> {
        self.admin.cluster().metadata().brokers.keys().copied().collect()
    }

    /// The configs of the first broker that answers.
    async fn any_broker(&mut self) -> Option<Values> {
        const ATTEMPTS_MAX: usize = 2;
        let mut failure = None;
        for id in self.running_brokers().into_iter().take(ATTEMPTS_MAX) {
            let described = configs::of_brokers(self.admin, &[id], self.time_limit).await;
            match self.optional(described)?.pop()?.1 {
                Ok(entries) => return Some(Values::new(entries, ConfigSource::DynamicBroker, &[])),
                Err(error) => failure = Some(error),
            }
        }
        self.optional(Err(failure?))
    }

    async fn topic(&mut self, resource: &ConfigResource) -> Result<(), ClientError> {
        let (name, values) = (resource.name.as_str(), self.values(resource).await?);
        self.review.found = rules::of_topic(&values);
        if let Some(minimum) = values.own("min.insync.replicas").and_then(|it| it.parse().ok()) {
            let topic = within(self.time_limit, "Metadata", self.admin.cluster().topic(name)).await;
            let factor = self.optional(topic).and_then(|topic| {
                topic.partitions.iter().map(|partition| partition.replicas.len()).min()
            });
            self.review.found.extend(factor.and_then(|factor| min_in_sync(name, minimum, factor)));
        }
        if rules::depends_on_brokers(&values)
            && let Some(broker) = self.any_broker().await
        {
            self.review.found.extend(rules::of_topic_on_broker(name, &values, &broker));
        }
        if self.changes.iter().any(closes_to_dead_letters) {
            let groups = self.groups_with_dead_letters_in(name).await?;
            self.review.found.extend(groups.iter().map(|it| rules::closed_to_group(name, it)));
        }
        Ok(())
    }

    async fn groups_with_dead_letters_in(&self, topic: &str) -> Result<Vec<String>, ClientError> {
        let Self { admin, time_limit, .. } = *self;
        configs::require_right_to_describe(admin, time_limit).await?;
        let listing = admin.list_config_resources(&[ConfigResourceType::Group]);
        let groups = within(time_limit, "ListConfigResources", listing).await?;
        let describing = admin.describe_configs(&groups, Some(&[DEAD_LETTER_TOPIC]));
        let mut found = Vec::new();
        for (group, entries) in within(time_limit, "DescribeConfigs", describing).await? {
            if entries?.iter().any(|entry| entry.value.as_deref() == Some(topic)) {
                found.push(group.name);
            }
        }
        Ok(found)
    }

    async fn group(&mut self, resource: &ConfigResource) -> Result<(), ClientError> {
        let values = self.values(resource).await?;
        if values.is_empty() {
            return Ok(());
        }
        let describing = self.admin.describe_group(&resource.name);
        let group = match within(self.time_limit, "DescribeGroups", describing).await {
            // Configs are usually set before the first member joins.
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => None,
            described => self.optional(described).filter(|group| group.state != "Dead"),
        };
        self.review.found = rules::of_group(&values, group.as_ref());
        let is_queue = group.is_none_or(|group| group.is_share_group());
        let is_concerned =
            self.changes.is_empty() || self.changes.iter().any(|it| it.name == DEAD_LETTER_TOPIC);
        if let Some(name) = values.own(DEAD_LETTER_TOPIC).filter(|name| !name.is_empty())
            && is_queue
            && is_concerned
        {
            let facts = self.dead_letter_facts(name).await;
            self.review.found.extend(rules::of_dead_letters(name, &facts));
        }
        Ok(())
    }

    async fn dead_letter_facts(&mut self, name: &str) -> DeadLetterFacts {
        let cluster = self.admin.cluster();
        let level = within(self.time_limit, "ApiVersions", async {
            cluster.finalized_feature(&cluster.any_connection().await?, "share.version").await
        });
        let level = level.await;
        let share_version = self.optional(level);
        let resource = ConfigResource::topic(name);
        let topic = match configs::documented(self.admin, resource, self.time_limit).await {
            Ok(entries) => Some(Some(Values::new(entries, ConfigSource::DynamicTopic, &[]))),
            Err(error) => match error.code() {
                Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException) => {
                    Some(None)
                }
                _ => self.optional(Err(error)),
            },
        };
        DeadLetterFacts { share_version, topic, broker: self.any_broker().await }
    }

    async fn brokers(&mut self, resource: &ConfigResource) -> Result<(), ClientError> {
        let one = resource.name.parse().ok().map(BrokerId);
        let ids = one.map_or_else(|| self.running_brokers(), |id| vec![id]);
        for (id, entries) in configs::of_brokers(self.admin, &ids, self.time_limit).await? {
            let Some(entries) = self.optional(entries) else { continue };
            let overridden: Vec<&ConfigEntry> = entries
                .iter()
                .filter(|entry| one.is_none() && entry.source == ConfigSource::DynamicBroker)
                .filter(|entry| self.changes.iter().any(|change| change.name == entry.name))
                .collect();
            let mut found = Vec::from_iter(overridden.iter().map(|it| rules::overridden(id, it)));
            let mut changes = self.changes.to_vec();
            changes.retain(|change| overridden.iter().all(|entry| entry.name != change.name));
            found.extend(entries.iter().flat_map(|entry| rules::contradicted(id, entry)));
            // After a change for all brokers, `overridden` has said it.
            if self.running_brokers().len() > 1 && (one.is_some() || self.changes.is_empty()) {
                found.extend(rules::of_controller(id, &entries, self.changes));
            }
            found.extend(rules::of_broker(&Values::new(entries, resource.own_source(), &changes)));
            found.retain(|each| !self.review.found.contains(each));
            self.review.found.extend(found);
        }
        Ok(())
    }
}
