//! The logs in service, with their number in each directory, so that placing a new log does not
//! have to count them.

use std::collections::{BTreeMap, btree_map};
use std::path::PathBuf;
use std::sync::Arc;
#[cfg(test)]
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_common::types::TopicPartition;

use crate::dir::log_dirs::LogDir;
use crate::log::Log;

#[derive(Default)]
pub(super) struct OnlineLogs {
    logs: BTreeMap<TopicPartition, Arc<Log>>,
    counts: BTreeMap<PathBuf, usize>,
    /// How often all logs were visited.
    #[cfg(test)]
    scans: AtomicUsize,
}

impl OnlineLogs {
    /// Returns the log that had the name before.
    pub(super) fn insert(&mut self, name: TopicPartition, log: Arc<Log>) -> Option<Arc<Log>> {
        let before = self.remove(&name);
        *self.counts.entry(log.dir().path().to_owned()).or_default() += 1;
        self.logs.insert(name, log);
        before
    }

    pub(super) fn remove(&mut self, name: &TopicPartition) -> Option<Arc<Log>> {
        let log = self.logs.remove(name)?;
        if let Some(count) = self.counts.get_mut(log.dir().path()) {
            *count -= 1;
        }
        Some(log)
    }

    pub(super) fn get(&self, name: &TopicPartition) -> Option<&Arc<Log>> {
        self.logs.get(name)
    }

    pub(super) fn len(&self) -> usize {
        self.logs.len()
    }

    pub(super) fn count_in(&self, dir: &LogDir) -> usize {
        self.counts.get(dir.path()).copied().unwrap_or(0)
    }

    pub(super) fn iter(&self) -> btree_map::Iter<'_, TopicPartition, Arc<Log>> {
        #[cfg(test)]
        self.scans.fetch_add(1, Ordering::Relaxed);
        self.logs.iter()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Arc<Log>> {
        self.iter().map(|(_, log)| log)
    }

    /// The logs from this name on.
    pub(super) fn starting_at(
        &self,
        first: &TopicPartition,
    ) -> btree_map::Range<'_, TopicPartition, Arc<Log>> {
        self.logs.range(first..)
    }
}

#[cfg(test)]
impl super::LogManager {
    pub(crate) fn scans_of_all_logs(&self) -> usize {
        self.logs.read().online.scans.load(Ordering::Relaxed)
    }
}
