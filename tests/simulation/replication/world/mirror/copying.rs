//! What the leader of a copy does: the simulated `broker/src/mirror/copying/` and
//! `partition/mirroring.rs`.

use super::*;

/// Records in one response of the source.
const COPIED_AT_ONCE: usize = 8;

/// Records of the source, with the epochs of both leaders in which they were fetched.
#[derive(Clone, Debug)]
pub(crate) struct SourceResponse {
    leader_epoch: i32,
    source_epoch: i32,
    from: i64,
    records: Vec<Record>,
}

/// A broker's memory of copying. It is lost with the process.
#[derive(Default)]
pub(in crate::world) struct Copier {
    pub(super) leads_copy: bool,
    /// From the source's metadata, which may be stale.
    source_epoch: Option<i32>,
    /// The own epoch and the source's in which the source was found to continue the log.
    checked: Option<(i32, i32)>,
    /// The offset at which the next leadership cuts the log, with the epoch that has planned it.
    planned: Option<(i32, i64)>,
}

impl Broker {
    /// Prepares the log for a new leadership.
    pub(in crate::world) fn begin_epoch(
        &mut self,
        state: &PartitionImage,
        since: i32,
        bug: Option<MirrorBug>,
    ) {
        self.copier.leads_copy = self.copied().is_some();
        let planned = self.copier.planned.take().filter(|(at, _)| {
            since <= *at && (state.unclean_epoch > Some(*at) || bug == Some(MirrorBug::CutCleanly))
        });
        if self.copier.leads_copy {
            self.log.truncate(planned.map_or(self.log.end(), |(_, offset)| offset));
        }
        if !self.copier.leads_copy || bug == Some(MirrorBug::AssignOwnEpoch) {
            self.log.epochs.assign(state.leader_epoch, self.log.end());
        }
    }

    pub(in crate::world) fn follow_as_mirror(&mut self, is_new_epoch: bool) {
        self.copier.leads_copy = false;
        if is_new_epoch && self.is_copy() {
            self.log.epochs.truncate_from_end(self.log.end());
        }
    }

    fn led_epoch(&self) -> Option<i32> {
        match &self.role {
            Role::Leader { leadership, .. } => Some(leadership.leader_epoch()),
            Role::Follower { .. } => None,
        }
    }
}

impl ReplicationWorld {
    /// One step of a leader: raise the epoch, check the log's end, or fetch.
    pub(in crate::world) fn copy(&mut self, at: usize) {
        let Some(run) = self.mirror.as_ref().filter(|run| run.has_source) else { return };
        let (bug, broker) = (run.bug, &mut self.brokers[at]);
        let (Some(leader_epoch), Some(node)) = (broker.led_epoch(), broker.copied()) else {
            return;
        };
        let mut mirror = MirroredTopic::clone(&node.value);
        if self.rng.u8(..4) == 0 {
            broker.copier.source_epoch = Some(run.source_epoch);
        }
        let Some(source_epoch) = broker.copier.source_epoch else { return };
        let raised = rules::raised_epoch(leader_epoch, source_epoch);
        if let Some(raised) = raised.filter(|_| bug != Some(MirrorBug::NeverRaise)) {
            return self.send_write(at, mirror, Some((raised, false)));
        }
        // The source refuses requests that name an earlier epoch.
        if !mirror.stopped.is_empty() || source_epoch != run.source_epoch {
            return;
        }
        let (log, checked) = (&mut broker.log, broker.copier.checked);
        let is_checked = checked == Some((leader_epoch, source_epoch))
            || bug == Some(MirrorBug::CheckOnce) && checked.is_some();
        let end = LogEnd { offset: log.end(), epoch: log.last_epoch() };
        let diverging = match is_checked {
            true => None,
            false => rules::diverges_at(end, run.source_end_of(end.epoch), |it| log.end_of(it)),
        };
        let Some(offset) = diverging.or(Some(run.source.end()).filter(|it| *it < end.offset))
        else {
            broker.copier.checked = Some((leader_epoch, source_epoch));
            let records = run.source.records.iter().skip(log.records.len()).take(COPIED_AT_ONCE);
            let (records, from, process) = (records.copied().collect(), end.offset, broker.process);
            let response = SourceResponse { leader_epoch, source_epoch, from, records };
            let event = MirrorEvent::Copied { to: at, process, response };
            // -2 stands for the source.
            self.send(-2, self.brokers[at].id.0, Event::Mirror(event));
            if mirror.may_cut.remove(&0) && self.rng.u8(..8) == 0 {
                self.send_write(at, mirror, None);
            }
            return;
        };
        if mirror.may_cut.is_empty() && bug != Some(MirrorBug::CutUnasked) {
            mirror.stopped.insert(0, StopReason::Truncated { offset });
            self.send_write(at, mirror, None);
        } else if bug == Some(MirrorBug::CutInPlace) {
            log.truncate(offset);
        } else {
            broker.copier.planned = Some((leader_epoch, offset));
            let is_unclean = bug != Some(MirrorBug::CutCleanly);
            self.send_write(at, mirror, Some((leader_epoch + 1, is_unclean)));
        }
    }

    /// `raise` is the next leader epoch, and whether it begins with a cut.
    fn send_write(&mut self, at: usize, mirror: MirroredTopic, raise: Option<(i32, bool)>) {
        let Broker { id, image, .. } = &self.brokers[at];
        let partition = image.topic("t").and_then(|topic| topic.partition(0));
        let (Some(partition), Some(node), Some(own)) =
            (partition, self.brokers[at].copied(), image.brokers.get(id))
        else {
            return;
        };
        // A broker whose disk hangs keeps its role, although its image shows a later epoch.
        if self.brokers[at].led_epoch() != Some(partition.leader_epoch) {
            return;
        }
        let event = MirrorEvent::Write {
            state: raise.and_then(|(epoch, cuts)| raised_state(image, epoch, cuts)),
            mirror: Box::new(mirror),
            versions: (partition.state_version, node.node_version),
            leader: (*id, own.broker_epoch),
        };
        self.send(id.0, -1, Event::Mirror(event));
    }

    pub(super) fn append_copied(&mut self, at: usize, response: SourceResponse) {
        let SourceResponse { leader_epoch, source_epoch, from, records } = response;
        let (bug, status) = (self.mirror_bug(), self.leadership_status(at));
        let broker = &mut self.brokers[at];
        let is_current = match bug {
            Some(MirrorBug::CopyAfterFailover) => broker.led_epoch().is_some(),
            _ => broker.led_epoch() == Some(leader_epoch) && broker.log.end() == from,
        };
        let is_late = bug == Some(MirrorBug::CopyAfterFailover)
            && broker.is_copy()
            && broker.log.end() != from;
        if !is_current || is_late || !broker.runs || status == LeadershipStatus::Replaced {
            return;
        }
        for record in records {
            if !rules::may_append(leader_epoch, record.epoch) && bug != Some(MirrorBug::NeverRaise)
            {
                break;
            }
            // A fetcher's check holds for its own position. After a late response to the fetcher
            // of an earlier source leader, its next append fails, and it checks again.
            if bug != Some(MirrorBug::CheckOnce) {
                broker.copier.checked.take_if(|it| *it != (leader_epoch, source_epoch));
            }
            broker.copier.planned = None;
            broker.log.append(record);
            broker.waiting.push((broker.log.end(), leader_epoch, record.value));
        }
    }
}
