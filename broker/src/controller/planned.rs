//! Writes the changes that replace working leaders. Each leader pauses first (see
//! [`transfers`](crate::transfers)), and none waits for another one.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::Op;
use ottla_common::types::{BrokerId, Zxid};

use super::writes::{TreeChange, WriteOutcome, write};
use crate::transfers::{Transfer, Transfers};

/// How many partitions of a leader pause together, until the last of them has a new leader.
const PAUSED_MAX: usize = 100;

#[derive(Clone, Debug)]
pub(crate) struct PlannedChange {
    pub change: TreeChange,
    /// Empty if it replaces no leader.
    pub transfers: Vec<Transfer>,
}

#[derive(Debug, Default)]
pub(crate) struct PlannedOutcome {
    pub written: WriteOutcome,
    /// The changes that were not tried, because a successor is too far behind.
    pub postponed: Vec<TreeChange>,
}

pub(crate) struct PlannedWriter<'a> {
    pub client: &'a Client,
    pub transfers: &'a Transfers,
    /// See [`write`].
    pub guard: &'a Op,
    /// Of the image from which the changes follow.
    pub zxid: Zxid,
}

impl PlannedWriter<'_> {
    /// # Errors
    /// Those of [`write`].
    pub(crate) async fn write(
        &self,
        changes: Vec<PlannedChange>,
    ) -> Result<PlannedOutcome, CoordinationClientError> {
        let mut by_leaders: BTreeMap<BTreeSet<BrokerId>, Vec<PlannedChange>> = BTreeMap::new();
        for planned in changes {
            let leaders = planned.transfers.iter().map(|transfer| transfer.from).collect();
            by_leaders.entry(leaders).or_default().push(planned);
        }
        let writing = by_leaders.iter().map(|(leaders, changes)| self.write_for(leaders, changes));
        let mut all = PlannedOutcome::default();
        for outcome in join_all(writing).await {
            let PlannedOutcome { written, postponed } = outcome?;
            all.written.add(written);
            all.postponed.extend(postponed);
        }
        Ok(all)
    }

    async fn write_for(
        &self,
        leaders: &BTreeSet<BrokerId>,
        changes: &[PlannedChange],
    ) -> Result<PlannedOutcome, CoordinationClientError> {
        let (mut outcome, mut pausing) = (PlannedOutcome::default(), leaders.clone());
        for part in changes.chunks(if leaders.is_empty() { usize::MAX } else { PAUSED_MAX }) {
            let pause = |leader: &BrokerId| {
                let all = part.iter().flat_map(|planned| &planned.transfers);
                let own = all.filter(|transfer| transfer.from == *leader).cloned().collect();
                self.transfers.pause(*leader, self.zxid, own)
            };
            let paused = join_all(pausing.iter().map(pause)).await;
            // One that is silent must not delay every part.
            let mut answers = paused.iter();
            pausing.retain(|_| answers.next().is_some_and(Option::is_some));
            let mut ready = Vec::new();
            for PlannedChange { change, transfers } in part {
                let is_lagging =
                    |transfer| paused.iter().flatten().any(|it| it.is_lagging(transfer));
                if transfers.iter().any(is_lagging) {
                    outcome.postponed.push(change.clone());
                } else {
                    ready.push(change.clone());
                }
            }
            // After an error the write may yet take effect, so the leaders are not resumed.
            let written = write(self.client, self.guard, ready).await?;
            join_all(paused.into_iter().flatten().map(|leader| leader.resume(written.zxid))).await;
            outcome.written.add(written);
        }
        Ok(outcome)
    }
}
