//! Metrics under the names of ZooKeeper's Prometheus provider, so that dashboards and alerts for
//! ZooKeeper 3.6 to 3.9 keep working. Durations are in milliseconds.

use std::fmt;

use ottla_common::metrics::Durations;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder};
use prometheus_client::metrics::MetricType;

use crate::frontends::four_letter::figures::{Figure, Figures};

const HELP: &str = "As Apache ZooKeeper names it";

/// The quantiles that ZooKeeper reports for durations.
const QUANTILES: [(&str, f64); 3] = [("0.5", 0.5), ("0.95", 0.95), ("0.99", 0.99)];

/// A snapshot of the metrics.
#[derive(Debug, Default)]
pub(crate) struct ZooKeeperNames(pub Figures);

/// Encodes a metric without a type. The encoder would change the names of counters, so that they
/// are not ZooKeeper's, and it has no summaries.
fn untyped<'e>(
    encoder: &'e mut DescriptorEncoder<'_>,
    name: &'e str,
) -> Result<MetricEncoder<'e>, fmt::Error> {
    encoder.encode_descriptor(name, HELP, None, MetricType::Unknown)
}

fn encode_summary(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    durations: &Durations,
) -> fmt::Result {
    let mut quantiles = untyped(encoder, name)?;
    for (quantile, share) in QUANTILES {
        let value_ms = durations.quantile_micros(share) as f64 / 1_000.0;
        quantiles.encode_family(&[("quantile", quantile)])?.encode_gauge(&value_ms)?;
    }
    let sum_ms = durations.sum_micros as f64 / 1_000.0;
    untyped(encoder, &format!("{name}_sum"))?.encode_gauge(&sum_ms)?;
    untyped(encoder, &format!("{name}_count"))?.encode_gauge(&(durations.count() as f64))
}

impl Collector for ZooKeeperNames {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        for (name, figure) in &self.0.0 {
            match figure {
                // Prometheus cannot store text.
                Figure::Text(_) => {}
                Figure::Count(count) => {
                    untyped(&mut encoder, name)?.encode_gauge(&(*count as f64))?;
                }
                Figure::Decimal(number) => untyped(&mut encoder, name)?.encode_gauge(number)?,
                Figure::Durations(durations) => encode_summary(&mut encoder, name, durations)?,
            }
        }
        Ok(())
    }
}
