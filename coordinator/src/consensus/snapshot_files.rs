//! The thread that reads snapshots to send to other members, assembles received ones, and persists
//! the commit index. It does this file I/O for the *driver*, the thread that runs the raft node and
//! must not delay heartbeats, and sends the results back to it as events.

use std::sync::Arc;
use std::thread::JoinHandle;

use ottla_common::panics::PanicGuard;
use ottla_common::types::MemberId;
use parking_lot::Mutex;

use super::jobs::{ApplyJob, ApplyQueue, Event, LogJob, SnapshotJob};
use super::load::machine_of;
use super::mailbox::Mailbox;
use super::node::Input;
use super::raft::{ChunkReceived, ChunkWanted, SnapshotMeta};
use crate::storage::StorageError;
use crate::storage::commit_mark::CommitMarks;
use crate::storage::snapshot::Snapshots;
use crate::storage::snapshot_transfer::{SnapshotChunks, SnapshotReceiver};

/// The driver's handle to the thread.
#[derive(Debug)]
pub(crate) struct SnapshotThread {
    jobs: Mailbox<SnapshotJob>,
    thread: Option<JoinHandle<()>>,
}

/// The state of the thread, and the queues that it reports to.
#[derive(Debug)]
pub(crate) struct SnapshotFiles {
    pub marks: CommitMarks,
    pub snapshots: Arc<Mutex<Snapshots>>,
    pub driver: Mailbox<Event>,
    pub applier: ApplyQueue,
    pub log: Mailbox<LogJob>,
    /// Members that wait for a newer snapshot, each with its minimum index.
    pub waiting: Vec<(MemberId, u64)>,
    /// The open file of the snapshot that was last offered or read, with its index.
    pub sending: Option<(u64, SnapshotChunks)>,
    pub receiving: Option<SnapshotReceiver>,
}

impl SnapshotThread {
    /// Creates the handle. The thread does not run yet.
    pub(crate) fn new(jobs: Mailbox<SnapshotJob>) -> Self {
        Self { jobs, thread: None }
    }

    pub(crate) fn start(&mut self, files: SnapshotFiles, guard: PanicGuard) -> std::io::Result<()> {
        let thread = std::thread::Builder::new().name("coordinator-files".to_owned());
        let jobs = self.jobs.clone();
        self.thread = Some(thread.spawn(move || guard.run(|| files.run(&jobs)))?);
        Ok(())
    }

    pub(crate) fn send(&self, job: SnapshotJob) {
        self.jobs.send(job);
    }

    /// Finishes the queued jobs and stops the thread.
    pub(crate) fn finish(&mut self) {
        self.jobs.send(SnapshotJob::Stop);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread of the snapshots' files has panicked");
        }
    }
}

impl SnapshotFiles {
    fn run(mut self, jobs: &Mailbox<SnapshotJob>) {
        while self.round(jobs.take()) {}
    }

    /// Runs the jobs. Returns false if the thread must stop.
    pub(crate) fn round(&mut self, jobs: Vec<SnapshotJob>) -> bool {
        for job in jobs {
            match job {
                SnapshotJob::Wanted { to, index_min } => self.wanted(to, index_min),
                SnapshotJob::Read(wanted) => self.read(wanted),
                SnapshotJob::Received(chunk) => self.received(&chunk),
                SnapshotJob::Taken(meta) => self.taken(&meta),
                SnapshotJob::Failed => self.waiting.drain(..).for_each(|(to, _)| {
                    self.driver.send(Event::Input(Input::SnapshotUnavailable(to)));
                }),
                SnapshotJob::Committed(mark) => {
                    if let Err(error) = self.marks.note(mark) {
                        tracing::warn!(%error, "cannot note how far the log is committed");
                    }
                }
                SnapshotJob::Stop => return false,
            }
        }
        true
    }

    /// Offers a snapshot for a member. If none is new enough, asks the apply thread to take one;
    /// `taken` then tries again.
    fn wanted(&mut self, to: MemberId, index_min: u64) {
        match self.newest(index_min) {
            Ok(Some((meta, size))) => self.offer(to, meta, size),
            Ok(None) => {
                self.waiting.retain(|(waiting, _)| *waiting != to);
                self.waiting.push((to, index_min));
                self.applier.send(ApplyJob::TakeSnapshot);
            }
            Err(error) => {
                tracing::error!(%error, "cannot read a snapshot for another member");
                self.driver.send(Event::Input(Input::SnapshotUnavailable(to)));
            }
        }
    }

    /// Returns the newest snapshot and its size, if its index is at least `index_min`. Verifies the
    /// whole file first, because a follower could only refuse a damaged one, over and over.
    fn newest(&mut self, index_min: u64) -> Result<Option<(SnapshotMeta, u64)>, StorageError> {
        loop {
            let snapshots = self.snapshots.lock();
            let Some(index) = snapshots.newest_whole().filter(|at| *at >= index_min) else {
                return Ok(None);
            };
            let (reader, chunks) = (snapshots.read(index), snapshots.chunks(index)?);
            drop(snapshots);
            let read = reader.and_then(|mut reader| {
                let meta = reader.meta().clone();
                reader.try_for_each(|record| record.map(drop)).map(|()| meta)
            });
            match read {
                Ok(meta) => {
                    let size = chunks.size();
                    self.sending = Some((index, chunks));
                    return Ok(Some((meta, size)));
                }
                Err(error @ StorageError::Io { .. }) => return Err(error),
                Err(error) => {
                    tracing::error!(index, %error, "a snapshot is damaged, and is not sent");
                    self.snapshots.lock().mark_damaged(index);
                }
            }
        }
    }

    fn offer(&self, to: MemberId, meta: SnapshotMeta, size: u64) {
        tracing::info!(member_id = %to, index = meta.index, size, "sending a snapshot to a member");
        self.driver.send(Event::Input(Input::SnapshotOffered(to, meta, size)));
    }

    fn taken(&mut self, meta: &SnapshotMeta) {
        self.driver.send(Event::Input(Input::SnapshotTaken(meta.clone())));
        for (to, index_min) in std::mem::take(&mut self.waiting) {
            self.wanted(to, index_min);
        }
    }

    fn read(&mut self, wanted: ChunkWanted) {
        let input = match self.read_chunk(wanted) {
            Ok(bytes) => Input::ChunkRead(wanted, bytes),
            Err(error) => {
                tracing::warn!(%error, "cannot read a snapshot for another member");
                self.sending = None;
                Input::SnapshotUnavailable(wanted.to)
            }
        };
        self.driver.send(Event::Input(input));
    }

    fn read_chunk(&mut self, wanted: ChunkWanted) -> Result<bytes::Bytes, StorageError> {
        let chunks = match &mut self.sending {
            Some((index, chunks)) if *index == wanted.index => chunks,
            sending => {
                let chunks = self.snapshots.lock().chunks(wanted.index)?;
                &sending.insert((wanted.index, chunks)).1
            }
        };
        chunks.read(wanted.offset, wanted.length)
    }

    fn received(&mut self, chunk: &ChunkReceived) {
        let index = chunk.meta.index;
        let event = match self.put_together(chunk) {
            Ok(()) => return,
            Err(Unusable::Undecided(error)) => Event::Failed(Arc::from(error.to_string())),
            Err(error) => {
                tracing::warn!(index, %error, "a snapshot that was received cannot be used");
                if let Some(Err(error)) = self.receiving.take().map(SnapshotReceiver::abandon) {
                    tracing::warn!(index, %error, "the partial snapshot stays until a restart");
                }
                Event::Input(Input::SnapshotFailed(index))
            }
        };
        self.driver.send(event);
    }

    /// Stores a chunk. After the last one, verifies and loads the snapshot, and passes it to the
    /// log thread to install.
    fn put_together(&mut self, chunk: &ChunkReceived) -> Result<(), Unusable> {
        let index = chunk.meta.index;
        if chunk.offset == 0 {
            if let Some(unfinished) = self.receiving.take() {
                unfinished.abandon()?;
            }
            tracing::info!(index, from = %chunk.from, size = chunk.size, "receiving a snapshot");
            self.receiving = Some(self.snapshots.lock().receive(index)?);
        }
        let receiver = self
            .receiving
            .as_mut()
            .filter(|receiver| receiver.index() == index && receiver.received() == chunk.offset);
        let receiver = receiver.ok_or(Unusable::Gap)?;
        receiver.put(&chunk.bytes)?;
        if !chunk.last {
            return Ok(());
        }
        let (meta, machine) = receiver.check(|reader| {
            machine_of(reader, index).map_err(|error| Unusable::State(error.to_string()))
        })?;
        let whole = self.receiving.take().ok_or(Unusable::Gap)?;
        // From here on the snapshot replaces the log, even after a crash.
        whole.keep().map_err(Unusable::Undecided)?;
        self.log.send(LogJob::Install(meta, Box::new(machine)));
        Ok(())
    }
}

/// Why a received snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
enum Unusable {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("a piece of it is missing")]
    Gap,
    #[error("{0}")]
    State(String),
    /// Keeping the snapshot failed, so it may or may not replace the log at the next start.
    #[error("{0}")]
    Undecided(StorageError),
}

#[cfg(test)]
mod tests;
