//! Logins of ZooKeeper's clients with Kerberos. The protocol names no mechanism: an empty first
//! token asks for DIGEST-MD5, and any other is a ticket.

use std::pin::Pin;
use std::sync::Arc;

use ottla_common::kerberos::{KerberosRefusal, ServerHandshake, ServerStep};

use super::session_queue::SessionQueue;
use super::{Service, ServiceOptions};
use crate::login_log::LoginAttempt;
use crate::tree::Identity;
use crate::watches::Answer;

/// The verdict on a ticket: the rest of the exchange and its first challenge.
type Verdict = Result<(ServerHandshake, Vec<u8>), KerberosRefusal>;

pub(super) type Verification = Pin<Box<dyn Future<Output = Verdict> + Send>>;

impl Service {
    /// Whether a login with a password gives the identity `sasl:name`. The brokers' does, and owns
    /// the cluster's metadata by it.
    fn has_password_user(&self, name: &str) -> bool {
        let ServiceOptions { logins, sasl, .. } = &self.options;
        sasl.users.contains_key(name)
            || logins.digests.iter().any(|digest| digest.split(':').next() == Some(name))
    }
}

impl SessionQueue {
    /// The work on a SASL token, if it begins a login with Kerberos.
    pub(super) fn verification(&self, token: &[u8]) -> Option<Verification> {
        let is_first = self.sasl.is_none()
            && self.kerberos.is_none()
            && !self.identities.iter().any(|identity| identity.scheme == "sasl");
        let acceptor = self.service.options.sasl.kerberos.clone();
        let (acceptor, token) =
            (acceptor.filter(|_| is_first && !token.is_empty())?, token.to_vec());
        Some(Box::pin(async move { acceptor.accept(&token).await }))
    }

    pub(super) fn answer_ticket(&mut self, xid: u64, verdict: Verdict) {
        match verdict {
            Ok((handshake, challenge)) => {
                self.kerberos = Some(Box::new(handshake));
                self.reply(xid, Ok(Answer::Token(challenge)));
            }
            Err(refusal) => self.refuse_ticket(xid, None, &refusal.details),
        }
    }

    /// Handles a token after the ticket.
    pub(super) fn continue_kerberos(
        &mut self,
        xid: u64,
        mut handshake: Box<ServerHandshake>,
        token: &[u8],
    ) {
        match handshake.step(token) {
            Ok(ServerStep::Challenge(challenge)) => {
                self.kerberos = Some(handshake);
                self.reply(xid, Ok(Answer::Token(challenge)));
            }
            Ok(ServerStep::Done) => self.finish_kerberos(xid, &handshake),
            Err(refusal) => self.refuse_ticket(xid, Some(handshake.principal()), &refusal.details),
        }
    }

    fn finish_kerberos(&mut self, xid: u64, handshake: &ServerHandshake) {
        let (service, principal) = (Arc::clone(&self.service), handshake.principal());
        let Some(options) = &service.options.zookeeper.kerberos else {
            return self.refuse(xid);
        };
        let id = options.identity(principal, handshake.short_name());
        if service.has_password_user(&id) {
            let reason = format!(
                "the Kerberos principal maps to {id:?}, a user of auth.digests or of the JAAS \
                 file; rename that user, or change the rules"
            );
            return self.refuse_ticket(xid, Some(principal), &reason);
        }
        let identity = Identity { scheme: "sasl".to_owned(), id: id.clone() };
        let is_login = service.is_login(&identity, self.kind);
        if !self.add_identity(identity) {
            return self.refuse_ticket(xid, Some(principal), "too many identities");
        }
        let attempt = LoginAttempt { host: self.address, mechanism: "sasl", user: Some(&id) };
        service.options.login_log.succeeded(attempt);
        self.must_authenticate &= !is_login;
        // A null token. After an empty one, Java's client would wait for another.
        self.reply(xid, Ok(Answer::Done));
    }

    fn refuse_ticket(&self, xid: u64, user: Option<&str>, reason: &str) {
        let attempt = LoginAttempt { host: self.address, mechanism: "sasl", user };
        self.service.options.login_log.failed(attempt, reason);
        self.refuse(xid);
    }
}
