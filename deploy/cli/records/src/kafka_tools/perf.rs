//! `kafka-producer-perf-test` and `kafka-consumer-perf-test`, on the generator of `ottla bench`.

pub(super) mod consumer;
pub(super) mod producer;

use std::fmt::Display;

use crate::output::Output;

const METRICS_ADVICE: &str = "the brokers serve metrics (http.listen, /metrics); leave it out here";

const MEBIBYTE: f64 = 1024.0 * 1024.0;

fn print(line: impl Display) -> anyhow::Result<()> {
    Output { json: false }.line(line)
}
