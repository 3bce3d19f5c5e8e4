//! Quotas, stored in the tree as in ZooKeeper. For the node `/a`,
//! `/zookeeper/quota/a/zookeeper_limits` has the limits on the number of nodes (itself and all
//! below it) and on the bytes of data, and `/zookeeper/quota/a/zookeeper_stats` has the current
//! usage. Both hold text like `count=5,bytes=100=;byteHardLimit=200;countHardLimit=10`; -1 means no
//! limit.
//!
//! Only the nearest node with a quota counts. Exceeding a soft limit is logged. Exceeding a hard
//! limit fails the request, if quotas are enforced.

use std::fmt;

use ottla_common::coordination::protocol::CoordinationError;

use super::path::{self, QUOTAS};
use super::{CommandContext, Tree};
use crate::limits::QUOTA_NODES_COUNTED_MAX;

const LIMITS: &str = "/zookeeper_limits";
const STATS: &str = "/zookeeper_stats";

/// Limits, or the current usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct QuotaValues {
    count: i64,
    bytes: i64,
    count_hard_limit: i64,
    byte_hard_limit: i64,
}

impl QuotaValues {
    /// Ignores what it cannot parse. Missing values are -1, no limit.
    fn parse(text: &[u8]) -> Self {
        let mut figures = Self { count: -1, bytes: -1, count_hard_limit: -1, byte_hard_limit: -1 };
        let text = String::from_utf8_lossy(text);
        for part in text.split([',', ';']) {
            let mut words = part.split('=');
            let (Some(name), Some(Ok(value))) = (words.next(), words.next().map(str::parse)) else {
                continue;
            };
            match name {
                "count" => figures.count = value,
                "bytes" => figures.bytes = value,
                "countHardLimit" => figures.count_hard_limit = value,
                "byteHardLimit" => figures.byte_hard_limit = value,
                _ => {}
            }
        }
        figures
    }
}

impl fmt::Display for QuotaValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "count={},bytes={}", self.count, self.bytes)?;
        if self.byte_hard_limit > -1 || self.count_hard_limit > -1 {
            f.write_str("=")?;
        }
        if self.byte_hard_limit > -1 {
            write!(f, ";byteHardLimit={}", self.byte_hard_limit)?;
        }
        if self.count_hard_limit > -1 {
            write!(f, ";countHardLimit={}", self.count_hard_limit)?;
        }
        Ok(())
    }
}

/// The node that is limited by the node at `path`, if that holds limits.
pub(crate) fn path_of_limits(path: &str) -> Option<&str> {
    path_of(path, LIMITS)
}

fn path_of<'a>(path: &'a str, name: &str) -> Option<&'a str> {
    let path = path.strip_prefix(QUOTAS)?.strip_suffix(name)?;
    path.starts_with('/').then_some(path)
}

/// An exceeded limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExceededQuota {
    /// The node with the quota.
    pub path: String,
    /// `nodes` or `bytes`.
    pub what: &'static str,
    /// The usage, including the change.
    pub actual: i64,
    pub limit: i64,
    pub is_hard: bool,
}

impl Tree {
    pub(crate) fn has_quotas(&self) -> bool {
        !self.quotas.is_empty()
    }

    /// The limits that would be exceeded at a path with `count_diff` more nodes and `bytes_diff`
    /// more data. With zeros, those that are exceeded now.
    pub(crate) fn exceeded_quotas(
        &self,
        path: &str,
        count_diff: i64,
        bytes_diff: i64,
    ) -> Vec<ExceededQuota> {
        let Some(path) = self.nearest_quota(path) else { return Vec::new() };
        let figures = |name| {
            let node = self.node(&[QUOTAS, path, name].concat());
            node.map(|node| QuotaValues::parse(node.data()))
        };
        let (Some(limits), Some(stats)) = (figures(LIMITS), figures(STATS)) else {
            return Vec::new();
        };
        let mut exceeded = Vec::new();
        let mut check = |what, actual, hard: i64, soft: i64| {
            let is_hard = hard > -1;
            let limit = if is_hard { hard } else { soft };
            if limit > -1 && actual > limit {
                exceeded.push(ExceededQuota {
                    path: path.to_owned(),
                    what,
                    actual,
                    limit,
                    is_hard,
                });
            }
        };
        let count = stats.count.saturating_add(count_diff);
        check("nodes", count, limits.count_hard_limit, limits.count);
        let bytes = stats.bytes.saturating_add(bytes_diff);
        check("bytes", bytes, limits.byte_hard_limit, limits.bytes);
        exceeded
    }

    /// Fails if a change would exceed a hard limit.
    pub(super) fn check_quota(
        &self,
        context: &CommandContext<'_>,
        path: &str,
        count_diff: i64,
        bytes_diff: i64,
    ) -> Result<(), CoordinationError> {
        if !context.enforces_quota || !self.has_quotas() {
            return Ok(());
        }
        let exceeded = self.exceeded_quotas(path, count_diff, bytes_diff);
        let mut exceeded = exceeded.into_iter().filter(|quota| {
            let difference = if quota.what == "nodes" { count_diff } else { bytes_diff };
            quota.is_hard && difference != 0
        });
        match exceeded.next() {
            Some(ExceededQuota { path, .. }) => Err(CoordinationError::QuotaExceeded { path }),
            None => Ok(()),
        }
    }

    /// Fails if this node would start another count of existing nodes after the command has already
    /// counted too many.
    pub(super) fn check_counting(
        context: &CommandContext<'_>,
        path: &str,
    ) -> Result<(), CoordinationError> {
        if context.nodes_counted < QUOTA_NODES_COUNTED_MAX || path_of(path, STATS).is_none() {
            return Ok(());
        }
        let limit = format!("{QUOTA_NODES_COUNTED_MAX} nodes that one command counts for quotas");
        Err(CoordinationError::LimitReached { limit })
    }

    /// If the new node holds the usage of a quota, initialises it by counting the existing nodes.
    pub(super) fn begin_to_count(&mut self, context: &mut CommandContext<'_>, path: &str) {
        let Some(path) = path_of(path, STATS).filter(|_| self.has_quotas()) else { return };
        let (mut count, mut bytes) = (0_i64, 0);
        for (_, node) in self.walk(path) {
            count += 1;
            bytes += i64::try_from(node.data().len()).unwrap_or(i64::MAX);
        }
        context.nodes_counted = context.nodes_counted.saturating_add(count.unsigned_abs());
        self.set_stats(path, |stats| (stats.count, stats.bytes) = (count, bytes));
    }

    /// Adds a change at a path to the usage of the nearest quota.
    pub(super) fn count_for_quota(&mut self, path: &str, count_diff: i64, bytes_diff: i64) {
        if !self.has_quotas() || (count_diff, bytes_diff) == (0, 0) {
            return;
        }
        if let Some(path) = self.nearest_quota(path).map(str::to_owned) {
            self.set_stats(&path, |stats| {
                stats.count = stats.count.saturating_add(count_diff);
                stats.bytes = stats.bytes.saturating_add(bytes_diff);
            });
        }
    }

    fn set_stats(&mut self, path: &str, change: impl FnOnce(&mut QuotaValues)) {
        let path = [QUOTAS, path, STATS].concat();
        let Some(node) = self.node(&path) else { return };
        let mut stats = QuotaValues::parse(node.data());
        change(&mut stats);
        // As in ZooKeeper, this change triggers no watches.
        self.update(&path, |node| node.set_data(Some(stats.to_string().as_bytes())));
    }

    /// The nearest node with a quota, from the path itself upwards; never the root.
    fn nearest_quota<'a>(&self, path: &'a str) -> Option<&'a str> {
        path::ancestors(path).find(|path| self.quotas.contains_key(*path))
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::coordination::protocol::{Acl, CreateMode, Op};
    use ottla_common::types::Zxid;

    use super::*;
    use crate::tree::{Action, Command, StateMachine};

    #[test]
    fn figures_are_written_as_zookeeper_writes_them() {
        for text in [
            "count=5,bytes=-1",
            "count=5,bytes=10=;byteHardLimit=5;countHardLimit=6",
            "count=-1,bytes=-1=;countHardLimit=7",
        ] {
            assert_eq!(QuotaValues::parse(text.as_bytes()).to_string(), text);
        }
        assert_eq!(QuotaValues::parse(b"rubbish,count=x,=,bytes").to_string(), "count=-1,bytes=-1");
    }

    #[test]
    fn one_command_does_not_count_the_same_nodes_for_ever() {
        let path = |end: &str| format!("/zookeeper/quota/a{end}");
        let create = |path: String| {
            let (data, mode, acl) = (Vec::new(), CreateMode::Persistent, Acl::open());
            Op::Create { path, data, mode, acl }
        };
        let mut machine = StateMachine::new();
        let mut apply = |ops| {
            let zxid = Zxid(machine.zxid().0 + 1);
            machine.apply(zxid, 0, &Command::by_ensemble(Action::Multi(ops))).0
        };
        let nodes = (0..1_999).map(|number| format!("/a/{number}"));
        let nodes = ["/a".to_owned(), path(""), path(LIMITS)].into_iter().chain(nodes);
        apply(nodes.map(create).collect()).unwrap();
        let count = || [create(path(STATS)), Op::Delete { path: path(STATS), version: None }];
        let refused = apply((0..600).flat_map(|_| count()).collect()).unwrap_err();
        let CoordinationError::MultiFailed { index, error } = refused else { panic!("{refused}") };
        assert_eq!(index, 1_000, "after 500 times 2,000 nodes");
        assert!(matches!(*error, CoordinationError::LimitReached { .. }), "{error}");
        apply(count().into()).unwrap();
    }

    #[test]
    fn the_paths_of_quotas_are_told_from_others() {
        assert_eq!(path_of_limits("/zookeeper/quota/a/b/zookeeper_limits"), Some("/a/b"));
        for path in ["/zookeeper/quota/zookeeper_limits", "/zookeeper/quota/a", "/a"] {
            assert_eq!(path_of_limits(path), None, "{path}");
        }
    }
}
