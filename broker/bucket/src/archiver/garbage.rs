//! The one place that deletes objects of a partition that exists. The evidence is a committed
//! manifest that does not name them, of a generation that is not below theirs.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use tracing::debug;

use super::{Committed, Round};
use crate::bucket::Bucket;
use crate::error::BucketError;
use crate::limits::DAY_MS;
use crate::names::Rank;

#[derive(Debug, Default)]
pub(super) struct Garbage {
    /// With the time of the first round after they became garbage.
    found: BTreeMap<String, Option<u64>>,
    /// When the partition's objects were listed, to find what failed uploads have left.
    listed_at_ms: Option<u64>,
}

impl Garbage {
    pub(super) fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    pub(super) fn list_again(&mut self) {
        self.listed_at_ms = None;
    }

    /// A manifest has taken the place of another.
    pub(super) fn replace(&mut self, before: &Committed, now: &Committed) {
        let key = now.manifest.key();
        let (needed, prefix): (HashSet<&str>, _) = (now.manifest.objects().collect(), key.prefix());
        // An upload that seemed to have failed may be part of it.
        self.found.retain(|object, _| !needed.contains(object.as_str()));
        // Tails are shared, and deleted by the controller.
        let dropped = before.manifest.objects().filter(|object| object.starts_with(&prefix));
        let dropped = dropped.filter(|object| !needed.contains(object)).map(str::to_owned);
        self.found.extend(dropped.chain([key.manifest(&before.name)]).map(|object| (object, None)));
    }

    /// Lists the partition's objects, if that is due. Returns those that are needed, and missing or
    /// too short.
    pub(super) async fn look(
        &mut self,
        bucket: &Bucket,
        base: &Committed,
        own: Rank,
        round: Round,
    ) -> Result<Option<BTreeSet<String>>, BucketError> {
        if self.listed_at_ms.is_some_and(|at_ms| round.monotonic_ms < at_ms + DAY_MS) {
            return Ok(None);
        }
        let key = base.manifest.key();
        let listed = bucket.list(&key.prefix()).await?;
        let own_name = key.manifest(&base.name);
        let needed: HashSet<&str> = base.manifest.objects().chain([own_name.as_str()]).collect();
        for object in &listed {
            // A later generation is a successor's, of which this leader may not know yet.
            let is_ours = Rank::of(&object.key).is_some_and(|it| it.generation <= own.generation);
            if is_ours && !needed.contains(object.key.as_str()) {
                self.found.entry(object.key.clone()).or_default();
            }
        }
        self.listed_at_ms = Some(round.monotonic_ms);
        let sizes: HashMap<_, _> = listed.iter().map(|it| (it.key.as_str(), it.bytes)).collect();
        let ends = base.manifest.extents.iter().map(|it| (it.object.as_str(), it.end_position()));
        let (wanted, prefix) = (ends.chain(needed.iter().map(|object| (*object, 1))), key.prefix());
        let lost = wanted.filter(|(object, end)| {
            object.starts_with(&prefix) && sizes.get(object).is_none_or(|size| size < end)
        });
        Ok(Some(lost.map(|(object, _)| object.to_owned()).collect()))
    }

    /// The caller has committed the newest manifest itself.
    pub(super) async fn delete(
        &mut self,
        bucket: &Bucket,
        round: Round,
    ) -> Result<(), BucketError> {
        let mut due = Vec::new();
        for (object, since_ms) in &mut self.found {
            match *since_ms {
                // This round began before the commit, so the next one starts the delay.
                None => *since_ms = Some(u64::MAX),
                Some(u64::MAX) => *since_ms = Some(round.monotonic_ms),
                Some(since_ms) => {
                    let has_waited = round.monotonic_ms >= since_ms + round.policy.delete_delay_ms;
                    if has_waited && round.owned_at_ms > since_ms {
                        due.push(object.clone());
                    }
                }
            }
        }
        bucket.delete_all(&due).await?;
        for object in due {
            debug!(object, "deleted an object that no manifest needs");
            self.found.remove(&object);
        }
        Ok(())
    }
}
