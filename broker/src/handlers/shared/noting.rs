//! Notes in the broker's history what clients do and what they are refused.

use std::sync::Arc;

use ottla_common::acl::{Access, ResourceType};
use ottla_common::net::host_port;
use ottla_common::types::TopicId;
use ottla_diagnostics::flows::{Transfer, Visitor};
use ottla_diagnostics::incidents::Incident;
use ottla_diagnostics::report::IncidentKind;
use ottla_metadata::image::MetadataImage;
use ottla_protocol::request::RequestHeader;
use ottla_protocol::{ApiKey, ErrorCode};

use super::context::{Context, Parts};
use crate::history::{Milestone, ReplicaKey};
use crate::network::ConnectionInfo;
use crate::replication::partition::AppendRefused;

/// Notes how far a client gets: one that only ever asks for metadata may be unable to reach the
/// addresses in it.
pub(crate) fn note_request(
    parts: &Parts,
    connection: &ConnectionInfo,
    header: &RequestHeader,
    image: &MetadataImage,
) {
    let kind = match header.api_key {
        ApiKey::ApiVersions
        | ApiKey::SaslHandshake
        | ApiKey::SaslAuthenticate
        | ApiKey::FindCoordinator
        | ApiKey::DescribeCluster
        | ApiKey::GetTelemetrySubscriptions
        | ApiKey::PushTelemetry => return,
        ApiKey::InitProducerId => IncidentKind::ProducerId,
        ApiKey::Metadata if connection.trace.reach(Milestone::Bootstrapped) => {
            IncidentKind::Bootstrapped
        }
        ApiKey::Metadata => return,
        _ if connection.trace.reach(Milestone::Worked) => IncidentKind::Worked,
        _ => return,
    };
    if connection.peer_broker.get().is_some() {
        return;
    }
    let own = image.brokers.get(&parts.broker_id).filter(|_| kind == IncidentKind::Bootstrapped);
    let endpoint = own.and_then(|broker| broker.endpoint(&connection.listener));
    let advertised = endpoint.map(|end| host_port(&end.host, end.port)).unwrap_or_default();
    let client = &connection.visitor(header.client_id.as_deref()).name;
    parts.metrics.history.note(Incident::new(kind, client, &advertised));
}

impl Context {
    pub(crate) fn visitor(&self) -> &Arc<Visitor> {
        self.connection.visitor(self.header.client_id.as_deref())
    }

    pub(crate) fn note_write(&self, topic_id: TopicId, partition: i32, offset: i64, bytes: u64) {
        let key = ReplicaKey { topic_id, partition };
        let transfer = Transfer { offset, bytes, is_read_committed: false };
        self.parts.metrics.history.note_write(key, self.visitor(), transfer);
    }

    /// Skips the errors that clients get and overcome in a healthy cluster.
    #[cold]
    pub(crate) fn note_refused_write(&self, topic: &str, refused: &AppendRefused) {
        let is_lasting = matches!(
            refused.code,
            ErrorCode::NotEnoughReplicas | ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage
        );
        if refused.code.is_retriable() && !is_lasting {
            return;
        }
        let of_record = refused.record_errors.first().map(|error| error.message.as_str());
        self.parts.metrics.history.note(Incident {
            topic: Some(topic),
            message: of_record.or(refused.message.as_deref()).unwrap_or_default(),
            ..Incident::new(IncidentKind::WriteRefused, &self.visitor().name, refused.code.name())
        });
    }

    #[cold]
    pub(crate) fn note_denial(&self, access: Access<'_>) {
        let client = &self.visitor().name;
        let incident = Incident::new(IncidentKind::Denied, client, access.operation.name());
        let other = format!("{} {}", access.resource_type.name(), access.name);
        self.parts.metrics.history.note(match access.resource_type {
            ResourceType::Topic => Incident { topic: Some(access.name), ..incident },
            ResourceType::Group => Incident { group: Some(access.name), ..incident },
            _ => Incident { message: &other, ..incident },
        });
    }
}
