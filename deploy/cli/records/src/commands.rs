//! The commands of `ottla` that handle records, one file for each.

pub(crate) mod bench;
pub(crate) mod consume;
mod decoding;
mod encoding;
pub(crate) mod log;
pub(crate) mod produce;
mod search;
mod sql;
mod status_line;

use crate::context::{Context, block_on};

pub use bench::BenchCommand;
pub use consume::ConsumeArguments;
pub use log::{LogCommand, run as run_log};
pub use produce::ProduceArguments;
pub use search::SearchArguments;
pub use sql::SqlArguments;

pub fn run_produce(context: &Context, arguments: &ProduceArguments) -> anyhow::Result<()> {
    block_on(produce::run(context, arguments))
}

pub fn run_consume(context: &Context, arguments: &ConsumeArguments) -> anyhow::Result<()> {
    block_on(consume::run(context, arguments))
}

pub fn run_search(context: &Context, arguments: &SearchArguments) -> anyhow::Result<()> {
    block_on(search::run(context, arguments))
}

pub fn run_sql(context: &Context, arguments: &SqlArguments) -> anyhow::Result<()> {
    block_on(sql::run(context, arguments))
}

pub fn run_bench(context: &Context, command: BenchCommand) -> anyhow::Result<()> {
    block_on(bench::run(context, command))
}
