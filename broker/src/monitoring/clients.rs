//! Exports the metrics that clients pushed (KIP-714) to Prometheus. Each is named
//! `ottla_broker_client_` plus the metric's name, and labelled with the client ID and instance ID.
//! `telemetry_clients_info` has each client's software and address.

use std::fmt;

use ottla_common::types::Uuid;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

use crate::telemetry::clients::{ClientMetadata, ClientValue, TelemetryFigures};
use crate::telemetry::otlp::MetricKind;

const ID: &str = "client_id";
const INSTANCE_ID: &str = "client_instance_id";

pub(crate) fn encode(figures: &TelemetryFigures, encoder: &mut DescriptorEncoder) -> fmt::Result {
    let (name, help) = ("telemetry_clients", "Clients that push their metrics (KIP-714)");
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Info)?;
    for (id, client) in &figures.clients {
        let (identity, rest) = labels_of(*id, client);
        family.encode_family(&identity)?.encode_info(&rest)?;
    }
    let (name, help) = ("telemetry_series_left_out", "Client series omitted");
    let mut counter = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
    counter.encode_counter::<NoLabelSet, _, u64>(&figures.left_out, None)?;
    for (name, (kind, values)) in &figures.series {
        let name = format!("client_{name}");
        let metric_type = match kind {
            MetricKind::Gauge => MetricType::Gauge,
            MetricKind::Counter => MetricType::Counter,
        };
        let mut family =
            encoder.encode_descriptor(&name, "Pushed by clients", None, metric_type)?;
        for ClientValue { client, labels: own, value } in values {
            let Some((id, client)) = figures.clients.get(*client) else { continue };
            let instance = id.to_string();
            let mut labels = vec![(ID, client.client_id.as_str()), (INSTANCE_ID, &instance)];
            let own = own.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            // Label names must be unique in a series, so the broker's two replace the client's.
            labels.extend(own.filter(|(name, _)| ![ID, INSTANCE_ID].contains(name)));
            let mut series = family.encode_family(&labels)?;
            match kind {
                MetricKind::Gauge => series.encode_gauge(value)?,
                MetricKind::Counter => series.encode_counter::<NoLabelSet, _, f64>(value, None)?,
            }
        }
    }
    Ok(())
}

type Label = (&'static str, String);

/// The labels that identify a client, and the others.
fn labels_of(id: Uuid, client: &ClientMetadata) -> ([Label; 2], [Label; 3]) {
    let rest = [
        ("software_name", client.software_name.clone()),
        ("software_version", client.software_version.clone()),
        ("address", client.address.to_string()),
    ];
    ([(ID, client.client_id.clone()), (INSTANCE_ID, id.to_string())], rest)
}
