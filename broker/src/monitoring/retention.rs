//! The metrics of `retention.groups` and `retention.min.ms`, for the partitions that this broker
//! leads.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use ottla_diagnostics::losses::{HoldCause, HoldWarning};
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::handlers::shared::context::Parts;

#[derive(Debug)]
pub(super) struct RetentionFigures {
    retained_ms: BTreeMap<Arc<str>, u64>,
    holds: Vec<HoldWarning>,
    deleted_early_bytes: u64,
}

impl RetentionFigures {
    pub(super) fn of(parts: &Parts) -> Self {
        Self {
            retained_ms: parts.retention.retained_ms(),
            holds: parts.retention.hold_warnings(),
            deleted_early_bytes: parts.retention.deleted_early_bytes(),
        }
    }

    pub(super) fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        let (name, help) =
            ("topic_retained_seconds", "How far back a topic with retention.min.ms reaches");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (topic, age_ms) in &self.retained_ms {
            let labels = [("topic", &**topic)];
            family.encode_family(&labels)?.encode_gauge(&(*age_ms as f64 / 1000.0))?;
        }
        let (name, help) = (
            "retention_held_partitions",
            "Partitions with a warning about retention.groups, once for each group",
        );
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for cause in HoldCause::ALL {
            let holds = self.holds.iter().filter(|hold| hold.cause == cause);
            let partitions: usize = holds.map(|hold| hold.partitions).sum();
            let labels = [("cause", cause.name())];
            family.encode_family(&labels)?.encode_gauge(&(partitions as f64))?;
        }
        let (name, help) =
            ("deleted_early_bytes", "Bytes older than retention.min.ms deleted for lack of space");
        let mut total = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        total.encode_counter::<NoLabelSet, _, u64>(&self.deleted_early_bytes, None)
    }
}
