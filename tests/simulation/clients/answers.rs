//! Handles replies and events, and checks each of them.

use ottla_common::coordination::protocol::{CoordinationError, OpResult, SessionGrant, WatchEvent};
use ottla_coordinator::watches::{Answer, Closed, Outgoing};

use super::{Client, Context, Link, Operation, Session, Stage, ToClient};
use crate::history::{HistoryOp, Outcome};
use crate::invariants::session_order::SessionOrder;
use crate::invariants::watch_order::{self, Watch};
use crate::invariants::zxid_order::SeenBy;
use crate::invariants::{Check, access, linearizability, multi_atomicity, violation};

impl Client {
    /// Handles a message of a member.
    pub fn receive(
        &mut self,
        context: &mut Context<'_>,
        connection: u64,
        message: ToClient,
    ) -> Check {
        if !self.holds(connection) || self.stage == Stage::Gone {
            return Ok(());
        }
        self.heard_us = context.now_us;
        match message {
            ToClient::Welcome(welcome) => self.welcome(context, connection, welcome),
            ToClient::Out(Outgoing::Reply { xid, zxid, result }) => {
                self.answered(context, xid, zxid.0, result)
            }
            ToClient::Out(Outgoing::Watch(event)) => self.event(context, &event),
            ToClient::Out(_) => Ok(()),
            ToClient::Closed(why) => {
                self.leave(context, false);
                if why == Some(Closed::Because(CoordinationError::SessionExpired)) {
                    self.end_session(context);
                }
                Ok(())
            }
        }
    }

    fn welcome(
        &mut self,
        context: &mut Context<'_>,
        connection: u64,
        welcome: Result<SessionGrant, CoordinationError>,
    ) -> Check {
        let Link::Opening { since_us, forged, .. } = self.link else { return Ok(()) };
        let grant = match welcome {
            Ok(_) if forged => {
                let what = format!("client {} resumed a session with a wrong password", self.id);
                return Err(violation("session_life", what));
            }
            Ok(grant) => grant,
            Err(error) => {
                self.leave(context, false);
                if error == CoordinationError::SessionExpired && !forged {
                    self.end_session(context);
                }
                return Ok(());
            }
        };
        let (id, zxid) = (grant.session_id, grant.zxid.0);
        context.oracle.sessions.lives(id, zxid)?;
        self.sees(context, zxid, SeenBy::Read)?;
        let timeout_us = u64::from(grant.session_timeout_ms) * 1_000;
        let grace_us = u64::from(grant.disconnect_grace_ms).min(grant.session_timeout_ms.into());
        // The end of a connection does not shorten a ZooKeeper session.
        let grace_us = if self.is_native { grace_us * 1_000 } else { timeout_us };
        let (password, lease_until_us) = (grant.password, 0);
        if self.session.is_none() {
            context.oracle.expected_alive.insert(id.0, true);
        }
        self.session = Some(Session { id, password, timeout_us, grace_us, lease_until_us });
        self.link = Link::Open { connection };
        self.pinged_us = context.now_us;
        self.extend_lease(context, since_us);
        self.set_watches(context, connection);
        Ok(())
    }

    /// Extends the lease from the time when the request was sent. A tenth is left as a margin for
    /// clock drift.
    fn extend_lease(&mut self, context: &mut Context<'_>, sent_us: u64) {
        let Some(session) = &mut self.session else { return };
        if !self.is_native {
            return;
        }
        let until_us = sent_us + session.timeout_us - session.timeout_us / 10;
        session.lease_until_us = session.lease_until_us.max(until_us);
        context.oracle.sessions.promised(session.id, session.lease_until_us);
    }

    /// Checks that a zxid shown to this client is committed and does not go back, and remembers it.
    fn sees(&mut self, context: &mut Context<'_>, zxid: i64, by: SeenBy) -> Check {
        let committed = context.oracle.committed.last();
        context.oracle.zxids.seen(self.id, zxid, committed, by)?;
        self.last_zxid = self.last_zxid.max(zxid);
        Ok(())
    }

    fn event(&mut self, context: &mut Context<'_>, event: &WatchEvent) -> Check {
        // Changes that were missed while disconnected are reported without a zxid of their own.
        let is_late = event.zxid.0 < 0;
        if !is_late {
            self.sees(context, event.zxid.0, SeenBy::Event)?;
        }
        if event.path == access::SECRET {
            return access::leaked(self.id, "an event");
        }
        let watch = self.watches.remove(&event.path);
        watch_order::event(self.id, &event.path, watch.as_ref())?;
        if self.restores_watches || is_late {
            return Ok(());
        }
        let watches = self.watches.iter();
        // Other events of the same zxid may still follow, but none of an earlier one.
        watch_order::check(self.id, event.zxid.0 - 1, watches, &context.oracle.changes)
    }

    fn answered(
        &mut self,
        context: &mut Context<'_>,
        xid: u64,
        zxid: i64,
        result: Result<Answer, CoordinationError>,
    ) -> Check {
        let expected = self.pending.front().map(|pending| pending.xid);
        SessionOrder::reply(self.id, xid, expected)?;
        let Some(pending) = self.pending.pop_front() else { return Ok(()) };
        self.answered += 1;
        // The request may still take effect.
        if matches!(result, Err(CoordinationError::Unavailable)) {
            self.unanswered(context, pending);
            return Ok(());
        }
        let by = if pending.operation.is_write() { SeenBy::Write } else { SeenBy::Read };
        self.sees(context, zxid, by)?;
        if result.is_ok()
            && pending.operation != Operation::Close
            && let Some(session) = &self.session
        {
            context.oracle.sessions.lives(session.id, zxid)?;
        }
        if by == SeenBy::Write && result.is_ok() {
            context.oracle.acknowledged = context.oracle.acknowledged.max(zxid);
        }
        if matches!(pending.operation, Operation::GetNow { .. } | Operation::Names)
            && result.is_ok()
        {
            linearizability::read(self.id, zxid, pending.acknowledged)?;
        }
        let start_us = pending.start_us;
        if let Operation::SetWatches = pending.operation {
            self.restores_watches = false;
            for watch in self.watches.values_mut() {
                watch.reset_at = Some(zxid);
            }
        }
        watch_order::check(self.id, zxid, self.watches.iter(), &context.oracle.changes)?;
        match result {
            Ok(answer) => self.succeeded(context, pending.operation, start_us, zxid, answer),
            Err(error) => self.failed(context, pending.operation, start_us, zxid, &error),
        }
    }

    fn succeeded(
        &mut self,
        context: &mut Context<'_>,
        operation: Operation,
        start_us: u64,
        zxid: i64,
        answer: Answer,
    ) -> Check {
        match (operation, answer) {
            (Operation::Setup, _) => self.advance(),
            (Operation::Ping, _) => self.extend_lease(context, start_us),
            (Operation::Set { path, value, expected }, Answer::Written(OpResult::Set { stat })) => {
                context.oracle.session_order.wrote(self.id, zxid);
                let version = i64::from(stat.version);
                self.versions.insert(path.clone(), version);
                let what = HistoryOp::Set { value, expected_version: expected, version };
                self.record(context, path, what, start_us, Outcome::Ok);
                self.advance();
            }
            (Operation::GetNow { path }, Answer::Data(node)) => {
                let value = String::from_utf8_lossy(node.data()).into_owned();
                let version = i64::from(node.version);
                self.versions.insert(path.clone(), version);
                self.record(
                    context,
                    path,
                    HistoryOp::Get { value, version },
                    start_us,
                    Outcome::Ok,
                );
                context.oracle.session_order.read(self.id, zxid)?;
                self.advance();
            }
            (Operation::Get { path, watch }, Answer::Data(node)) => {
                context.oracle.session_order.read(self.id, zxid)?;
                self.versions.insert(path.clone(), i64::from(node.version));
                self.leave_watch(path, watch, zxid, true);
            }
            (Operation::Exists { path, watch }, Answer::Exists(stat)) => {
                context.oracle.session_order.read(self.id, zxid)?;
                self.leave_watch(path, watch, zxid, stat.is_some());
            }
            (Operation::Sequential { parent }, Answer::Written(OpResult::Created { path, .. })) => {
                context.oracle.session_order.wrote(self.id, zxid);
                let number = path.get(path.len().saturating_sub(10)..).unwrap_or_default();
                let number = number.parse().unwrap_or_default();
                let what = HistoryOp::CreateSequential { number };
                self.record(context, parent, what, start_us, Outcome::Ok);
            }
            (Operation::Ephemeral { path }, Answer::Written(_)) => {
                context.oracle.session_order.wrote(self.id, zxid);
                let session = self.session_id().map_or(0, |session| session.0);
                let what = HistoryOp::CreateEphemeral { session };
                self.record(context, path, what, start_us, Outcome::Ok);
            }
            (Operation::Change | Operation::SetPair, _) => {
                context.oracle.session_order.wrote(self.id, zxid)
            }
            (Operation::GetPair, Answer::Many(answers)) => {
                let data = |answer: &Result<Answer, _>| match answer {
                    Ok(Answer::Data(node)) => Some(node.data().to_vec()),
                    _ => None,
                };
                let data: Vec<_> = answers.iter().map(data).collect();
                if let [one, other] = &data[..] {
                    let both = [one.as_deref(), other.as_deref()];
                    multi_atomicity::check("an answer", zxid, both)?;
                }
            }
            (Operation::Secret, answer) => return access::leaked(self.id, &format!("{answer:?}")),
            (Operation::Close, _) => self.end_session(context),
            _ => {}
        }
        Ok(())
    }

    /// Counts an answered request of the setup or of the final phase.
    fn advance(&mut self) {
        match &mut self.stage {
            Stage::Setup(done) | Stage::Finishing(done) => *done += 1,
            _ => {}
        }
    }

    /// Remembers the watch that a read has set, if it asked for one.
    fn leave_watch(&mut self, path: String, watch: bool, since: i64, exists: bool) {
        if watch {
            self.watches.entry(path).or_insert(Watch { since, exists, reset_at: None });
        }
    }

    fn failed(
        &mut self,
        context: &mut Context<'_>,
        operation: Operation,
        start_us: u64,
        zxid: i64,
        error: &CoordinationError,
    ) -> Check {
        match (operation, error) {
            (Operation::Set { path, value, expected }, CoordinationError::BadVersion { .. }) => {
                let what = HistoryOp::Set { value, expected_version: expected, version: 0 };
                self.record(context, path, what, start_us, Outcome::Refused);
                context.oracle.session_order.read(self.id, zxid)?;
            }
            // The setup starts over after a lost connection, so its nodes may exist already.
            (Operation::Setup, CoordinationError::MultiFailed { error, .. })
                if matches!(**error, CoordinationError::NodeExists { .. }) =>
            {
                self.advance();
            }
            (Operation::Close, CoordinationError::SessionExpired) => self.end_session(context),
            _ => {}
        }
        Ok(())
    }
}
