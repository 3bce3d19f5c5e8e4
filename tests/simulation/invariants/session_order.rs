//! Replies arrive in the order of the requests, a session reads its own writes, and requests of an
//! earlier connection are not executed after the session was resumed on another one. This is
//! guarantee Z3 of the list in `mod.rs`.

use std::collections::BTreeMap;

use ottla_common::types::SessionId;

use super::{Check, violation};

#[derive(Debug, Default)]
pub struct SessionOrder {
    /// For each client the highest zxid of its acknowledged writes.
    written: BTreeMap<usize, i64>,
}

impl SessionOrder {
    /// Checks a reply. `expected` is the oldest unanswered request.
    pub fn reply(client: usize, xid: u64, expected: Option<u64>) -> Check {
        if Some(xid) == expected {
            return Ok(());
        }
        let what = format!("client {client} got the reply to {xid} instead of {expected:?}");
        Err(violation("session_order", what))
    }

    /// Checks an executed command of a connection. `newest` is the connection that the session was
    /// resumed on last.
    pub fn executed(session: SessionId, connection: u64, newest: u64) -> Check {
        if connection == newest {
            return Ok(());
        }
        let what = format!(
            "a write of session {session} on connection {connection} was executed after the \
             session had been resumed on connection {newest}"
        );
        Err(violation("session_order", what))
    }

    /// Records the zxid of a client's acknowledged write.
    pub fn wrote(&mut self, client: usize, zxid: i64) {
        let written = self.written.entry(client).or_default();
        *written = (*written).max(zxid);
    }

    /// Checks the zxid of the state that a client reads.
    pub fn read(&self, client: usize, zxid: i64) -> Check {
        match self.written.get(&client) {
            Some(written) if zxid < *written => {
                let what = format!(
                    "client {client} wrote at zxid {written} and then read the state of {zxid}"
                );
                Err(violation("session_order", what))
            }
            _ => Ok(()),
        }
    }
}
