//! Prints what a run of `ottla adopt` has found and done, and the next step.

use anyhow::bail;
use ottla_adopt::findings::Findings;
use ottla_adopt::inspection::Summary;
use ottla_adopt::state::Progress;
use ottla_common::cluster_tree::AdoptionPhase;
use ottla_common::quantities::{count_of, size_text};
use serde::Serialize;

use crate::output::{Output, printable};

#[derive(Debug, Default, Serialize)]
pub(super) struct Outcome {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
    #[serde(flatten)]
    pub findings: Findings,
    /// With --back: the nodes that this run gave back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub returned: Option<Vec<i32>>,
    #[serde(flatten)]
    pub progress: Option<Progress>,
}

impl Outcome {
    /// Fails if there are problems.
    pub(super) fn print(&self, output: Output) -> anyhow::Result<()> {
        let Findings { problems, warnings } = &self.findings;
        if output.json {
            output.value(self)?;
        } else {
            self.summary.iter().try_for_each(|summary| print_summary(output, summary))?;
            for (kind, sentences) in [("Warning", warnings), ("Problem", problems)] {
                for sentence in sentences {
                    let lines: Vec<_> = sentence.lines().map(printable).collect();
                    eprintln!("{kind}: {}", lines.join("\n"));
                }
            }
        }
        if !problems.is_empty() {
            bail!("found {}", count_of(problems.len(), "problem"));
        }
        match self.returned.as_deref() {
            Some([]) => output.remark("These directories are Kafka's already.")?,
            Some(ids) => {
                output.remark(format!("Gave the directories of {} back to Kafka.", nodes(ids)))?
            }
            None => {}
        }
        let is_cancelled = |progress: &&Progress| {
            self.returned.is_some() && progress.phase == AdoptionPhase::Collecting
        };
        let progress = self.progress.iter().filter(|progress| !is_cancelled(progress));
        progress.map(next_step).try_for_each(|step| output.remark(step))
    }
}

fn nodes<'a>(ids: impl IntoIterator<Item = &'a i32>) -> String {
    let ids: Vec<String> = ids.into_iter().map(ToString::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

fn print_summary(output: Output, it: &Summary) -> anyhow::Result<()> {
    let mode = if it.is_kraft { "KRaft" } else { "ZooKeeper mode" };
    let id = printable(&it.cluster_id);
    output.line(format!("Kafka cluster {id} ({mode}), {}", nodes(&it.nodes)))?;
    let counts = [
        (it.topics, "topic"),
        (it.partitions, "partition"),
        (it.configs, "config"),
        (it.users, "user"),
        (it.acls, "ACL"),
        (it.quotas, "quota"),
        (it.tokens, "token"),
    ];
    output.line(format!("  {}", counts.map(|(count, noun)| count_of(count, noun)).join(", ")))?;
    let (logs, size) = (count_of(it.logs, "log"), size_text(it.log_bytes as f64));
    let old = match it.old_segments {
        0 => String::new(),
        count => format!(", {} in an old format", count_of(count, "segment")),
    };
    output.line(format!("  on this machine: {logs}, {size}{old}"))
}

fn next_step(progress: &Progress) -> String {
    let (id, awaited) = (printable(&progress.cluster_id), nodes(&progress.awaited));
    match (progress.phase, progress.awaited.is_empty()) {
        (AdoptionPhase::Collecting, false) => {
            format!("Waiting for {awaited}: run \"ottla adopt\" there. Start no broker yet.")
        }
        (AdoptionPhase::Collecting, true) => {
            "The metadata is not imported yet: run \"ottla adopt\" again on any node.".to_owned()
        }
        (AdoptionPhase::Held, _) => format!(
            "Adopted the cluster {id}. Start the brokers with \"ottla broker --config FILE\".\n\
             Nothing is deleted or compacted until you run \"ottla adopt confirm\"."
        ),
        (AdoptionPhase::Confirmed, _) => format!("The adoption of the cluster {id} is confirmed."),
        (AdoptionPhase::Returned, true) => {
            format!("The cluster {id} is Kafka's again: start Kafka.")
        }
        (AdoptionPhase::Returning | AdoptionPhase::Returned, _) => {
            format!("Waiting for {awaited}: run \"ottla adopt --back\" there, then start Kafka.")
        }
    }
}
