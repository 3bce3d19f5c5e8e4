//! A member of a share group.

use std::collections::BTreeSet;

use ottla_common::types::TopicId;
use ottla_protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use ottla_protocol::wire::KafkaString;

use crate::decision::GroupClient;
use crate::membership::progress::Progress;
use crate::membership::roster::GroupMember;
use crate::membership::sender::update;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareMember {
    pub id: KafkaString,
    pub metadata: ShareMetadata,
    pub progress: Progress<TopicId>,
}

/// What a member says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareMetadata {
    pub rack_id: Option<KafkaString>,
    pub client_id: KafkaString,
    /// Its address, as Java prints it: `/127.0.0.1`.
    pub client_host: KafkaString,
    pub topic_names: BTreeSet<KafkaString>,
}

impl ShareMetadata {
    /// With the fields of a request. Those that it omits stay.
    pub(super) fn with(&self, request: &ShareGroupHeartbeatRequest, client: &GroupClient) -> Self {
        let mut next = self.clone();
        update(&mut next.rack_id, request.rack_id.as_ref());
        if *next.client_id != *client.id || *next.client_host != *client.host {
            (next.client_id, next.client_host) = ((&client.id).into(), (&client.host).into());
        }
        if let Some(names) = &request.subscribed_topic_names {
            next.topic_names = names.iter().map(KafkaString::detached).collect();
        }
        next
    }
}

impl GroupMember for ShareMember {
    type Key = TopicId;

    const KIND: &'static str = "share";

    fn new(id: KafkaString) -> Self {
        Self { id, ..Self::default() }
    }

    fn renamed(&self, id: KafkaString) -> Self {
        Self { id, ..self.clone() }
    }

    fn id(&self) -> &KafkaString {
        &self.id
    }

    fn client(&self) -> (&str, &str) {
        (&self.metadata.client_id, &self.metadata.client_host)
    }

    fn progress(&self) -> &Progress<TopicId> {
        &self.progress
    }

    fn progress_mut(&mut self) -> &mut Progress<TopicId> {
        &mut self.progress
    }
}
