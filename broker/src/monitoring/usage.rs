//! The metrics that have labels of their own: traffic by topic, errors by API and code, and space
//! by log directory.

use std::collections::BTreeMap;
use std::fmt;

use ottla_protocol::traffic::Traffic;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::handlers::shared::context::Parts;
use crate::metrics::ErrorCount;

#[derive(Debug)]
pub(crate) struct UsageFigures {
    topics: BTreeMap<String, Traffic>,
    errors: Vec<ErrorCount>,
    disks: Vec<DiskFigures>,
}

#[derive(Debug)]
struct DiskFigures {
    dir: String,
    size_bytes: u64,
    free_bytes: u64,
    expendable_bytes: u64,
}

impl UsageFigures {
    pub(crate) fn of(parts: &Parts) -> Self {
        let disks = parts.replicas.logs().dirs().iter().filter_map(|dir| {
            let (size_bytes, free_bytes) = dir.volume_bytes()?;
            let expendable_bytes = parts.retention.expendable_bytes(dir.path());
            let dir = dir.path().display().to_string();
            Some(DiskFigures { dir, size_bytes, free_bytes, expendable_bytes })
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
        type DiskFigure = fn(&DiskFigures) -> u64;
        let by_dir: [(&str, &str, DiskFigure); 3] = [
            ("disk_size_bytes", "Size of the log directory's file system", |d| d.size_bytes),
            ("disk_free_bytes", "Free space for the log directory", |d| d.free_bytes),
            ("disk_expendable_bytes", "Bytes that retention.min.ms lets a short disk free", |d| {
                d.expendable_bytes
            }),
        ];
        for (name, help, figure) in by_dir {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for disk in &self.disks {
                let labels = [("dir", disk.dir.as_str())];
                family.encode_family(&labels)?.encode_gauge(&(figure(disk) as f64))?;
            }
        }
        Ok(())
    }
}
