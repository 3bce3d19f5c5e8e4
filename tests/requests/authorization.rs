//! The authorizer, as `User:ANONYMOUS` meets it on a plaintext listener. Tests set that user's
//! rights behind its back, through the broker's own writer of ACLs.

pub(crate) mod acls;
mod audit;
mod search;
mod streams;
mod table;
mod visibility;

use std::fmt::Debug;
use std::time::{Duration, Instant};

use ottla_broker::admin::acls::AclChange;
use ottla_broker::controller::internal_topics::InternalTopic;
use ottla_broker::handlers::shared::context::Parts;
use ottla_common::acl::{
    AclBinding, AclEntry, AclFilter, CLUSTER_NAME, HostPattern, Permission, ResourcePattern,
};
use ottla_common::types::TopicId;
use ottla_protocol::messages::offset_commit::OffsetCommitRequest;
use ottla_protocol::request::ApiRequest;
use ottla_tests::brokers::Brokers;
use ottla_tests::raw::RawClient;

const TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(10);

const PROPERTIES: [(&str, &str); 8] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("offsets.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("transaction.state.log.replication.factor", "1"),
];

/// `Read Topic t` or `Alter Cluster`. A `!` in front denies, and a `+` at the end makes a prefix.
fn right(text: &str) -> AclBinding {
    let permission = if text.starts_with('!') { Permission::Deny } else { Permission::Allow };
    let words: Vec<&str> = text.trim_start_matches('!').split(' ').collect();
    let (resource_type, name) = (words[1].parse().unwrap(), *words.get(2).unwrap_or(&CLUSTER_NAME));
    let pattern = match name.strip_suffix('+') {
        Some(prefix) => ResourcePattern::prefixed(resource_type, prefix),
        None => ResourcePattern::literal(resource_type, name),
    };
    let (principal, host) = ("User:ANONYMOUS".to_owned(), HostPattern::new("127.0.0.0/8"));
    let entry = AclEntry { principal, host, operation: words[0].parse().unwrap(), permission };
    AclBinding { pattern, entry }
}

/// Brokers with an authorizer and the topic `t`, and a client of broker 1.
struct Guarded {
    brokers: Brokers,
    client: RawClient,
}

impl Guarded {
    async fn start(count: i32, properties: &[(&str, &str)]) -> Self {
        let brokers = Brokers::start(count, &[&PROPERTIES, properties].concat()).await.unwrap();
        let guarded = Self { client: brokers.client(1).await.unwrap(), brokers };
        guarded.create("t").await;
        guarded
    }

    fn parts(&self) -> &Parts {
        self.brokers.broker(1).parts()
    }

    async fn create(&self, topic: &str) -> TopicId {
        self.parts().admin.auto_create_topic(topic).await.unwrap();
        self.id_of(topic)
    }

    async fn create_internal_topics(&self) {
        for topic in [InternalTopic::Offsets, InternalTopic::Transactions] {
            self.parts().admin.ensure_internal_topic(topic).await.unwrap();
        }
    }

    /// Creates the group `g`, once its coordinator is ready.
    async fn commit_an_offset(&mut self) {
        self.grant(&["Read Group g", "Read Topic t"]).await;
        let mut request = OffsetCommitRequest { group_id: "g".into(), ..Default::default() };
        let topic = add(&mut request.topics);
        topic.name = "t".into();
        add(&mut topic.partitions);
        self.until_accepted(8, &request).await;
    }

    /// Repeats a request until its response has no error.
    async fn until_accepted<R: ApiRequest<Response: Debug>>(
        &mut self,
        version: i16,
        request: &R,
    ) -> R::Response {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let response = self.call(version, request).await;
            if errors(&response).is_empty() {
                return response;
            }
            assert!(Instant::now() < deadline, "{response:?}");
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn call<R: ApiRequest>(&mut self, version: i16, request: &R) -> R::Response {
        self.client.call(version, request).await.unwrap()
    }

    fn id_of(&self, topic: &str) -> TopicId {
        self.parts().image.load().topic(topic).unwrap().id
    }

    /// Replaces all ACLs.
    async fn grant(&self, rights: &[&str]) {
        self.set_acls(rights.iter().map(|text| right(text)).collect()).await;
    }

    async fn set_acls(&self, acls: Vec<AclBinding>) {
        let (image, all) = (self.parts().image.load(), AclFilter::default());
        let patterns = image.acl_node_versions.keys().cloned();
        let old = patterns.map(|pattern| (pattern, AclChange::Remove(vec![&all])));
        let new = acls.into_iter().map(|acl| (acl.pattern, AclChange::Add(vec![acl.entry])));
        for changes in [old.collect::<Vec<_>>(), new.collect()] {
            let results = self.parts().admin.change_acls(&changes).await;
            assert!(results.iter().all(Result::is_ok), "{results:?}");
        }
    }
}

/// Appends a default element, for the caller to fill.
pub(crate) fn add<T: Default>(list: &mut Vec<T>) -> &mut T {
    list.push(T::default());
    list.last_mut().unwrap()
}

/// All error codes other than 0, at any depth of a response. Reads them from the `Debug` text, so
/// that it works for every API.
fn errors(response: &dyn Debug) -> Vec<i16> {
    let text = format!("{response:?}").replace(" partition_error_code: ", " error_code: ");
    let fields = text.split(" error_code: ").skip(1);
    let codes = fields.map(|rest| rest.split([',', ' ']).next().unwrap().parse().unwrap());
    codes.filter(|code| *code != 0).collect()
}
