//! Fetches a backup from a member of the coordinator ensemble and writes it to a file, in the
//! format of a member's snapshots. The file has a temporary name until it is complete and on disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, bail};
use bytes::BytesMut;
use ottla_common::coordination::admin_client::{AdminClient, AdminError};
use ottla_common::coordination::codec::take_frame;
use ottla_common::coordination::protocol::CoordinationError;
use ottla_common::tasks;
use ottla_common::types::{Uuid, Zxid};
use ottla_coordinator::consensus::raft::{Membership, SnapshotMeta};
use ottla_coordinator::storage::files::Files;
use ottla_coordinator::storage::snapshot::SnapshotWriter;
use ottla_coordinator::storage::wal_record::PAYLOAD_SIZE_MAX;
use tokio::sync::mpsc;

/// How many records may wait for the disk.
const WAITING_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct BackupFile {
    path: PathBuf,
    cluster_id: Option<Uuid>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct BackupSummary {
    pub zxid: Zxid,
    pub nodes: u64,
    /// In bytes.
    pub size: u64,
}

impl BackupFile {
    pub(crate) fn new(path: &Path, cluster_id: Option<Uuid>) -> Self {
        // The writer flushes the parent folder, which a relative path may not name.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Self { path, cluster_id }
    }

    /// Fetches the backup from a member. If this fails, an existing file stays as it was.
    pub(crate) async fn write(self, member: &mut AdminClient) -> anyhow::Result<BackupSummary> {
        let mut piece = member.backup_piece().await.map_err(explain)?;
        let (zxid, term) = (piece.zxid, piece.term);
        let membership = Membership { cluster_id: self.cluster_id, ..Membership::default() };
        // A zxid is the index of its entry in the raft log.
        let index = zxid.0.unsigned_abs();
        let meta = SnapshotMeta { index, term, membership, ..SnapshotMeta::default() };
        let (records, mut waiting) = mpsc::channel::<Vec<u8>>(WAITING_MAX);
        let cancelled = Arc::new(AtomicBool::new(false));
        let (path, is_cancelled) = (self.path.clone(), Arc::clone(&cancelled));
        let writing = tasks::spawn_blocking(move || {
            let folder = path.parent().map(Path::to_owned).unwrap_or_default();
            let records = std::iter::from_fn(|| waiting.blocking_recv());
            let writer = SnapshotWriter::new(folder, Files::default());
            writer.write_to(&path, &meta, records, &is_cancelled)
        });
        let (mut bytes, mut count) = (BytesMut::new(), 0_u64);
        let receive = async {
            loop {
                bytes.extend_from_slice(&piece.records);
                while let Some(record) = take_frame(&mut bytes, PAYLOAD_SIZE_MAX)? {
                    count += 1;
                    // Fails if the file cannot be written, which is reported below.
                    let _ = records.send(record.to_vec()).await;
                }
                if piece.is_last {
                    return anyhow::Ok(());
                }
                piece = member.backup_piece().await.map_err(explain)?;
            }
        };
        let received = receive.await;
        if received.is_err() {
            cancelled.store(true, Ordering::Relaxed);
            // Wakes the writer, so that it sees the flag.
            let _ = records.send(Vec::new()).await;
        }
        // Ends the writer's input. Unless it was cancelled, it then completes the file.
        drop(records);
        let written =
            writing.await?.with_context(|| format!("cannot write {}", self.path.display()))?;
        received?;
        let Some(size) = written else { bail!("the backup was cancelled") };
        // The last record is the end mark of the state.
        Ok(BackupSummary { zxid, nodes: count.saturating_sub(1), size })
    }
}

fn explain(error: AdminError) -> anyhow::Error {
    let hint = match &error {
        AdminError::Refused(CoordinationError::NoAuth { .. }) => {
            ": authenticate with --auth (super.digest); without credentials backups are allowed \
             from the member's own machine only"
        }
        AdminError::Refused(CoordinationError::Unimplemented) => {
            ": the member runs an older build that does not support backups"
        }
        _ => "",
    };
    anyhow::anyhow!("cannot get a backup from the member: {error}{hint}")
}
