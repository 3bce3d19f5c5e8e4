//! The metrics that have labels of their own: traffic by topic, errors by API and code, and space
//! by log directory.

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::traffic::Traffic;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::handlers::shared::context::Parts;
use crate::metrics::ErrorCount;
use crate::retention::space::DirSpace;

#[derive(Debug)]
pub(crate) struct UsageFigures {
    topics: BTreeMap<String, Traffic>,
    errors: Vec<ErrorCount>,
    /// By log directory.
    disks: Vec<(String, DirSpace)>,
}

impl UsageFigures {
    pub(crate) fn of(parts: &Parts) -> Self {
        let disks = parts.replicas.logs().dirs().iter().filter_map(|dir| {
            Some((dir.path().display().to_string(), parts.retention.space(dir)?))
        });
        let metrics = &parts.metrics;
        Self { topics: metrics.topics.all(), errors: metrics.errors(), disks: disks.collect() }
    }

    pub(crate) fn encode(&self, encoder: &mut DescriptorEncoder) -> fmt::Result {
        type TopicFigure = fn(&Traffic) -> u64;
        let by_topic: [(&str, &str, TopicFigure); 3] = [
            ("topic_produced_bytes", "Bytes appended from producers", |t| t.produced_bytes),
            ("topic_produced_records", "Records appended from producers", |t| t.produced_records),
            ("topic_consumed_bytes", "Bytes sent to consumers", |t| t.consumed_bytes),
        ];
        for (name, help, figure) in by_topic {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (topic, traffic) in &self.topics {
                let labels = [("topic", topic.as_str())];
                let mut series = family.encode_family(&labels)?;
                series.encode_counter::<NoLabelSet, _, u64>(&figure(traffic), None)?;
            }
        }
        let (name, help) = ("request_errors", "Error codes in responses, by API");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for ErrorCount { api, error, count } in &self.errors {
            let labels = [("api", api.name()), ("error", error.name())];
            family.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(count, None)?;
        }
        type DiskFigure = fn(&DirSpace) -> Option<u64>;
        let by_dir: [(&str, &str, DiskFigure); 6] = [
            ("disk_size_bytes", "Size of the log directory's file system", |d| {
                Some(d.volume.total_bytes)
            }),
            ("disk_free_bytes", "Free space for the log directory", |d| Some(d.volume.free_bytes)),
            ("disk_reclaimable_bytes", "Used bytes that a short disk frees without a loss", |d| {
                Some(d.reclaimable_bytes)
            }),
            ("disk_expendable_bytes", "Bytes that retention.min.ms lets a short disk free", |d| {
                Some(d.expendable_bytes)
            }),
            ("disk_inodes", "Inodes of the log directory's file system, if it has a limit", |d| {
                Some(d.volume.inodes?.total)
            }),
            ("disk_free_inodes", "Free inodes for the log directory", |d| {
                Some(d.volume.inodes?.free)
            }),
        ];
        for (name, help, figure) in by_dir {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (dir, space) in &self.disks {
                let (labels, Some(value)) = ([("dir", dir.as_str())], figure(space)) else {
                    continue;
                };
                family.encode_family(&labels)?.encode_gauge(&(value as f64))?;
            }
        }
        Ok(())
    }
}
