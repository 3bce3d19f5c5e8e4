//! `ottla cluster losses`: the records that partitions have given up. They fail `ottla cluster
//! health` until an operator acknowledges them.

use clap::Args;
use ottla_client::admin::Admin;
use ottla_common::clock::wall_time_ms;
use ottla_common::quantities::count_of;
use ottla_operations::lost_records;

use crate::output::Output;

#[derive(Args, Debug)]
pub(crate) struct LossesArguments {
    /// Only these topics; all by default.
    topics: Vec<String>,
    /// Acknowledge the listed losses, so that they no longer fail the health check or alert.
    #[arg(long)]
    acknowledge: bool,
}

pub(crate) async fn run(
    output: Output,
    admin: &Admin,
    arguments: &LossesArguments,
) -> anyhow::Result<()> {
    let LossesArguments { topics, acknowledge } = arguments;
    for topic in topics {
        admin.cluster().topic(topic).await?;
    }
    let mut listed = lost_records::list(admin.cluster()).await?;
    listed.retain(|partition| topics.is_empty() || topics.contains(&partition.topic));
    let mut open = listed.clone();
    open.retain(|partition| partition.losses.unacknowledged().next().is_some());
    if *acknowledge {
        lost_records::acknowledge(admin.cluster(), &open).await?;
    }
    let rows = listed.iter().flat_map(|partition| {
        partition.losses.records.iter().map(|lost| {
            [
                partition.topic.as_str().into(),
                partition.partition.into(),
                lost.first_offset.into(),
                lost.next_offset.map(|next| next - 1).into(),
                wall_time_ms().saturating_sub(lost.noticed_at_ms).max(0).into(),
                (lost.is_acknowledged || *acknowledge).into(),
            ]
        })
    });
    let head = ["topic", "partition", "first offset", "last offset", "age ms", "acknowledged"];
    output.rows(head, rows)?;
    let partitions = count_of(open.len(), "partition");
    match (acknowledge, open.is_empty()) {
        (true, true) => output.notice("Nothing was changed: no loss is unacknowledged"),
        (true, false) => output.remark(format_args!("Acknowledged the losses of {partitions}")),
        (false, false) => output.remark("Add --acknowledge once you have dealt with these losses"),
        (false, true) => Ok(()),
    }
}
