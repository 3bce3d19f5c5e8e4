//! Warns when retention may delete delayed records before their time has come.

use tracing::warn;

use super::leader::ShareLeader;

/// The warning begins when the log from the first waiting record on has this many percent of
/// `retention.bytes`.
const SIZE_PERCENT: u64 = 80;

/// The warning of one share partition in `/health`. It ends when this is dropped.
pub(super) struct RetentionWarning<'a> {
    leader: &'a ShareLeader,
    /// The key of the problem, while it stands.
    problem: Option<String>,
}

impl<'a> RetentionWarning<'a> {
    pub(super) fn new(leader: &'a ShareLeader) -> Self {
        Self { leader, problem: None }
    }

    pub(super) fn check(&mut self) {
        let Some(cause) = self.cause() else { return self.clear() };
        let ShareLeader { key, partition, surroundings, .. } = self.leader;
        let sentence = format!(
            "retention may delete records of {} before they are due in share group {:?}: {cause}",
            partition.topic_partition(),
            key.group_id,
        );
        let problem = self.problem.get_or_insert_with(|| format!("share/retention/{key}"));
        if surroundings.problems.set(problem, sentence.as_str()) {
            warn!("{sentence}");
        }
    }

    fn cause(&self) -> Option<String> {
        let waiting = self.leader.update(|records, _| records.waiting()).ok()???;
        let partition = &self.leader.partition;
        let config = partition.log().config();
        if !config.cleanup_delete {
            return None;
        }
        let is_named =
            config.retention_groups.iter().any(|named| **named == *self.leader.key.group_id);
        let ages =
            [("retention.ms", config.retention_ms), ("retention.min.ms", config.retention_min_ms)];
        let exceeded = ages.into_iter().find(|(_, ms)| (0..=waiting.delay_max_ms).contains(ms));
        if let Some((key, ms)) = exceeded.filter(|_| !is_named) {
            return Some(format!(
                "their delay exceeds {key} ({ms}); raise that, or add the group to retention.groups"
            ));
        }
        let retention_bytes = u64::try_from(config.retention_bytes).ok()?;
        let size =
            partition.log().bytes_between(waiting.first_offset, partition.log().log_end_offset());
        (size >= retention_bytes / 100 * SIZE_PERCENT).then(|| {
            format!(
                "the log from the first of them on has over {SIZE_PERCENT}% of retention.bytes \
                 ({retention_bytes}); raise that"
            )
        })
    }

    fn clear(&mut self) {
        if let Some(problem) = self.problem.take() {
            self.leader.surroundings.problems.clear(&problem);
        }
    }
}

impl Drop for RetentionWarning<'_> {
    fn drop(&mut self) {
        self.clear();
    }
}
