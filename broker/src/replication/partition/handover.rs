//! What the backup needs when a leadership begins or ends. A replica that may lack committed
//! records waits until `tiering` has taken them from the tails, and a former leader still backs up
//! what it has acknowledged.

use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Handover {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The leader epoch in which this replica would lead, but for the backup.
    awaited_epoch: Option<i32>,
    /// The last one for which that wait has ended.
    salvaged_epoch: Option<i32>,
    /// The last one that has found the log damaged.
    damaged_epoch: Option<i32>,
    aborts_when_leading: bool,
    resigned: Option<Resigned>,
}

/// The end of this replica's last leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resigned {
    pub leader_epoch: i32,
    pub high_watermark: i64,
}

impl Handover {
    /// Decides whether the replica waits before it begins to lead in this epoch.
    pub(super) fn decide_wait(&self, leader_epoch: i32, is_unclean: bool) -> bool {
        let mut state = self.state.lock();
        let may_lack_records = is_unclean || state.damaged_epoch == Some(leader_epoch);
        let waits = may_lack_records && state.salvaged_epoch != Some(leader_epoch);
        state.awaited_epoch = waits.then_some(leader_epoch);
        waits
    }

    pub(super) fn cancel_wait(&self) {
        self.state.lock().awaited_epoch = None;
    }

    /// Whether to abort the open transactions now. During the wait, that is deferred until it ends.
    pub(super) fn is_abort_due(&self, is_wanted: bool) -> bool {
        let mut state = self.state.lock();
        let is_wanted = is_wanted || state.aborts_when_leading;
        state.aborts_when_leading = is_wanted && state.awaited_epoch.is_some();
        is_wanted && !state.aborts_when_leading
    }

    /// A state of this leader epoch has found the log damaged.
    pub(in crate::replication) fn note_damage(&self, leader_epoch: i32) {
        self.state.lock().damaged_epoch = Some(leader_epoch);
    }

    /// The leader epoch in which this replica was elected, while it waits for the backup.
    pub(crate) fn awaited_epoch(&self) -> Option<i32> {
        let state = self.state.lock();
        state.awaited_epoch.filter(|epoch| state.salvaged_epoch != Some(*epoch))
    }

    /// Whether the last state that it was given has to be applied again.
    pub(in crate::replication) fn has_deferred_leadership(&self) -> bool {
        self.state.lock().awaited_epoch.is_some()
    }

    /// The replica leads when the image is applied next.
    pub(crate) fn end_wait_for_backup(&self, leader_epoch: i32) {
        self.state.lock().salvaged_epoch = Some(leader_epoch);
    }

    pub(super) fn note_resignation(&self, leader_epoch: i32, high_watermark: i64) {
        self.state.lock().resigned = Some(Resigned { leader_epoch, high_watermark });
    }

    /// `None` once the backup has caught up with it.
    pub(crate) fn resigned(&self) -> Option<Resigned> {
        self.state.lock().resigned
    }

    pub(crate) fn forget_resignation(&self, leader_epoch: i32) {
        self.state.lock().resigned.take_if(|resigned| resigned.leader_epoch == leader_epoch);
    }
}
