//! Streams the tree to an administrator who backs it up. The backup reads a clone of the state,
//! which costs almost nothing, so changes continue meanwhile. Sessions and ephemeral nodes are left
//! out: they would have expired by the time the backup is restored.

use bytes::BytesMut;
use ottla_common::coordination::codec::encode_frame;
use ottla_common::coordination::protocol::CoordinationError;
use ottla_common::coordination::protocol::admin::BackupPiece;
use ottla_common::tasks;
use tokio::sync::mpsc;

use super::Service;
use crate::consensus::new_ensemble::end_sessions;
use crate::storage::wal_record::PAYLOAD_SIZE_MAX;
use crate::tree::StateMachine;

/// The size of a response in bytes.
const PIECE_SIZE: usize = 1024 * 1024;

/// A backup in progress on one connection.
#[derive(Debug)]
pub(crate) struct Backup {
    pieces: mpsc::Receiver<BackupPiece>,
}

impl Backup {
    fn begin(machine: StateMachine, term: u64) -> Self {
        // Encodes the next piece while one is being sent.
        let (sender, pieces) = mpsc::channel(1);
        tasks::spawn_blocking(move || send_pieces(&machine, term, &sender));
        Self { pieces }
    }
}

/// Returns early if the connection is closed.
fn send_pieces(machine: &StateMachine, term: u64, pieces: &mpsc::Sender<BackupPiece>) {
    let zxid = machine.zxid();
    let mut bytes = BytesMut::new();
    for record in machine.snapshot_records() {
        let encoded = encode_frame(&record, PAYLOAD_SIZE_MAX, &mut bytes);
        encoded.unwrap_or_else(|error| unreachable!("encode a snapshot: {error}"));
        while bytes.len() > PIECE_SIZE {
            let records = bytes.split_to(PIECE_SIZE).to_vec();
            if pieces.blocking_send(BackupPiece { zxid, term, records, is_last: false }).is_err() {
                return;
            }
        }
    }
    let last = BackupPiece { zxid, term, records: bytes.to_vec(), is_last: true };
    // Fails only if the connection is closed.
    let _ = pieces.blocking_send(last);
}

impl Service {
    /// The next piece of the backup in progress, or the first piece of a new one.
    pub(super) async fn back_up(
        &self,
        under_way: &mut Option<Backup>,
    ) -> Result<BackupPiece, CoordinationError> {
        let mut backup = match under_way.take() {
            Some(backup) => backup,
            None => self.begin_backup().await,
        };
        let piece = backup.pieces.recv().await.ok_or(CoordinationError::Unavailable)?;
        if !piece.is_last {
            *under_way = Some(backup);
        }
        Ok(piece)
    }

    /// Without a leader, the backup has what this member has applied.
    async fn begin_backup(&self) -> Backup {
        if self.ensemble.leader_id().is_some() {
            // Catches up with the leader. If that fails, an older backup is better than none.
            let _ = self.ensemble.read_barrier().await;
        }
        let mut machine = self.live.machine();
        // Changes only the clone.
        if !machine.sessions().is_empty() {
            end_sessions(&mut machine, self.ensemble.clock().wall_time_ms());
        }
        Backup::begin(machine, self.ensemble.status().term)
    }
}
