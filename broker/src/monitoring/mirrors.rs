//! The metrics of mirrors, for the partitions and groups that this broker leads.

use std::fmt;

use ottla_common::mirror::comparison::{Aspect, MirrorVerdict};
use ottla_metadata::limits::METRICS_NAMES_MAX;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::mirror::LinkReport;

#[derive(Debug)]
pub(super) struct MirrorFigures(pub Vec<LinkReport>);

type Gauge = fn(&LinkReport) -> Option<f64>;
type Counter = fn(&LinkReport) -> u64;

const GAUGES: [(&str, &str, Gauge); 3] = [
    ("stopped_partitions", "Partitions that wait for an operator", |link| {
        Some(link.stopped_partitions as f64)
    }),
    ("source_silence_seconds", "Time since the source last answered", |link| {
        (link.is_copying || link.awaits_topics).then(|| link.source_silence_ms as f64 / 1000.0)
    }),
    ("offsets_age_seconds", "Time since the offsets of groups were last copied", |link| {
        Some(link.offsets_age_ms.filter(|_| link.is_copying)? as f64 / 1000.0)
    }),
];

const COUNTERS: [(&str, &str, Counter); 3] = [
    ("copied_bytes", "Bytes copied from the source", |link| link.copied_bytes),
    ("copied_records", "Records copied from the source", |link| link.copied_records),
    ("forwarded_records", "Records passed on to the source", |link| link.forwarded_records),
];

const VERDICTS: [(&str, &str, MirrorVerdict); 2] = [
    ("different", "1 if this broker finds a difference to the source", MirrorVerdict::Different),
    ("unknown", "1 if this broker cannot compare something", MirrorVerdict::Unknown),
];

impl Collector for MirrorFigures {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        for (name, help, figure) in GAUGES {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (link, value) in self.0.iter().filter_map(|link| Some((link, figure(link)?))) {
                family.encode_family(&[("link", link.name.as_str())])?.encode_gauge(&value)?;
            }
        }
        for (name, help, figure) in COUNTERS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for link in &self.0 {
                let labels = [("link", link.name.as_str())];
                let mut series = family.encode_family(&labels)?;
                series.encode_counter::<NoLabelSet, _, u64>(&figure(link), None)?;
            }
        }
        for (name, help, verdict) in VERDICTS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for link in &self.0 {
                for aspect in Aspect::CARRIED.into_iter().chain([Aspect::Link]) {
                    let mut all = link.mismatches.iter().flatten();
                    let is_found = all.any(|it| it.aspect == aspect && it.verdict == verdict);
                    let labels = [("link", link.name.as_str()), ("aspect", aspect.word())];
                    family.encode_family(&labels)?.encode_gauge(&i64::from(is_found))?;
                }
            }
        }
        let help = "Offsets that the source has and this cluster lacks";
        let mut family = encoder.encode_descriptor("lag_records", help, None, MetricType::Gauge)?;
        let topics = self.0.iter().flat_map(|link| link.topics.iter().map(move |it| (link, it)));
        for (link, (topic, report)) in topics.take(METRICS_NAMES_MAX) {
            let known = report.partitions.iter().filter_map(|it| it.status.lag());
            let Some(lag) = known.reduce(u64::saturating_add) else { continue };
            let labels = [("link", link.name.as_str()), ("topic", topic.as_str())];
            family.encode_family(&labels)?.encode_gauge(&(lag as f64))?;
        }
        Ok(())
    }
}
