//! Notes in the broker's history where a consumer reads.

use ottla_diagnostics::flows::Transfer;
use ottla_diagnostics::incidents::Incident;
use ottla_diagnostics::report::IncidentKind;
use ottla_protocol::ErrorCode;
use ottla_protocol::messages::fetch::response::PartitionData;
use ottla_protocol::wire::Records;
use ottla_retention::start_history::Miss;

use super::Limits;
use crate::handlers::shared::context::Context;
use crate::history::{ReplicaKey, now_ms};
use crate::replication::fetch_sessions::{TopicKey, WantedPartition};
use crate::replication::partition::Isolation;

/// `found` has a result for each wanted partition.
pub(super) fn note(
    context: &Context,
    limits: &Limits,
    wanted: &[WantedPartition],
    found: &[PartitionData],
) {
    // Our tools look at a group's next record without waiting. They are not its consumers.
    let software = context.connection.client_software.get();
    if limits.wait.is_zero() && software.is_some_and(|software| software.name == "ottla") {
        return;
    }
    let (history, now_ms) = (&context.parts.metrics.history, now_ms());
    let notes_idle = context.connection.trace.notes_idle_fetch(now_ms);
    let is_read_committed = limits.isolation == Isolation::ReadCommitted;
    for (wanted, data) in wanted.iter().zip(found) {
        let bytes = data.records.as_ref().map_or(0, Records::len) as u64;
        if data.error_code != 0 {
            note_refusal(context, wanted, data);
        }
        if data.error_code != 0 || bytes == 0 && !notes_idle {
            continue;
        }
        let topic_id = match &wanted.key.0 {
            TopicKey::Id(id) => Some(*id),
            TopicKey::Name(name) => context.image.topic(name).map(|topic| topic.id),
        };
        let Some(topic_id) = topic_id else { continue };
        let (partition, offset) = (wanted.key.1, wanted.fetch_offset);
        let transfer = Transfer { offset, bytes, is_read_committed };
        history.note_read(ReplicaKey { topic_id, partition }, context.visitor(), transfer, now_ms);
    }
}

#[cold]
fn note_refusal(context: &Context, wanted: &WantedPartition, data: &PartitionData) {
    let topic = match &wanted.key.0 {
        TopicKey::Id(id) => context.image.topic_by_id(*id).map(|topic| &*topic.name),
        TopicKey::Name(name) => Some(&**name),
    };
    let (offset, start, end) = (wanted.fetch_offset, data.log_start_offset, data.high_watermark);
    let (kind, message) = match ErrorCode::from_code(data.error_code) {
        ErrorCode::OffsetOutOfRange => {
            if let Some(topic) = topic.filter(|_| (0..start).contains(&offset))
                && let Ok(partition) = context.parts.replicas.partition(topic, wanted.key.1)
            {
                context.parts.lag.note_miss(&partition, Miss::of_fetch(offset, start));
            }
            let message = format!("asked for offset {offset}, but the log had {start} to {end}");
            (IncidentKind::OutOfRange, message)
        }
        ErrorCode::CorruptMessage => (IncidentKind::Unreadable, offset.to_string()),
        _ => return,
    };
    let partition = data.partition_index.to_string();
    context.parts.metrics.history.note(Incident {
        topic,
        message: &message,
        ..Incident::new(kind, &context.visitor().name, &partition)
    });
}
