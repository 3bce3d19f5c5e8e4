//! Authentication of connections: digest and SASL, and which identities count as a login.

use std::net::IpAddr;
use std::sync::Arc;

use ottla_common::coordination::protocol::CoordinationError;

use super::sasl::Exchange;
use super::session_queue::SessionQueue;
use super::{Service, ServiceOptions};
use crate::limits::IDENTITIES_MAX;
use crate::login_log::LoginAttempt;
use crate::tree::{Identity, acl};
use crate::watches::{Answer, Closed, ConnectionKind};

/// Number of random bytes in a nonce.
const NONCE_SIZE: usize = 18;

impl Service {
    /// Whether sessions need a login, by `auth.required` or `zookeeper.require.sasl`.
    pub(crate) fn requires_login(&self) -> bool {
        self.options.sasl.is_required || !self.options.logins.schemes.is_empty()
    }

    /// Whether a session of the native protocol must log in. With `zookeeper.require.sasl` alone
    /// it must too, or clients could bypass SASL by using another protocol on the same port; but if
    /// no digest is configured, localhost is trusted.
    pub(crate) fn requires_authentication(&self, address: IpAddr) -> bool {
        let ServiceOptions { logins, super_digest, sasl, .. } = &self.options;
        let can_prove = super_digest.is_some() || !logins.digests.is_empty();
        !logins.schemes.is_empty()
            || sasl.is_required && (can_prove || !address.to_canonical().is_loopback())
    }

    /// Whether a proved identity counts as a login on a connection of this kind. Anyone can make
    /// up a digest identity, so only configured ones count.
    pub(crate) fn is_login(&self, identity: &Identity, kind: ConnectionKind) -> bool {
        let is_listed = self.options.logins.schemes.contains(&identity.scheme);
        let needs_sasl = self.options.sasl.is_required;
        match identity.scheme.as_str() {
            "digest" => {
                let is_known =
                    self.options.logins.digests.contains(&identity.id) || self.is_super(identity);
                is_known && (is_listed || needs_sasl && kind == ConnectionKind::Native)
            }
            "sasl" => is_listed || needs_sasl,
            _ => is_listed,
        }
    }

    /// The identities that a client proves with `user:password`. Reports the attempt.
    ///
    /// As in ZooKeeper, any password proves some identity. So an attempt counts as failed only if
    /// the client has to log in, or names a configured user.
    pub(crate) fn prove_digest(
        &self,
        credential: &[u8],
        host: IpAddr,
        must_log_in: bool,
    ) -> Vec<Identity> {
        let identities = self.digest_identities(credential);
        let ServiceOptions { logins, super_digest, login_log, .. } = &self.options;
        let digest = identities.first().map(|digest| digest.id.as_str());
        // Without a colon, the name is the whole credential, which may be a password.
        let user = digest.map(user_of).filter(|_| credential.contains(&b':'));
        let attempt = LoginAttempt { host, mechanism: "digest", user };
        let configured = || logins.digests.iter().chain(super_digest).map(String::as_str);
        if configured().any(|known| Some(known) == digest) {
            login_log.succeeded(attempt);
        } else if configured().any(|known| Some(user_of(known)) == user) {
            login_log.failed(attempt, "wrong password");
        } else if must_log_in {
            login_log.failed(attempt, "the user is not in auth.digests");
        }
        identities
    }

    /// The identities that `user:password` proves. A user in `auth.digests` is also known as
    /// `sasl:user`, so that the ACLs of its nodes outlast a change of its password.
    fn digest_identities(&self, credential: &[u8]) -> Vec<Identity> {
        let Some(digest) = acl::digest_identity(credential) else { return Vec::new() };
        let is_listed = self.options.logins.digests.contains(&digest.id);
        let user = digest.id.split(':').next().filter(|user| is_listed && !user.is_empty());
        let user = user.map(|user| Identity { scheme: "sasl".to_owned(), id: user.to_owned() });
        std::iter::once(digest).chain(user).collect()
    }
}

/// The user in `user:hash`.
fn user_of(digest: &str) -> &str {
    digest.split_once(':').map_or(digest, |(user, _)| user)
}

impl SessionQueue {
    /// Handles an authentication request.
    pub(super) fn authenticate(&mut self, xid: u64, scheme: &str, credential: &[u8]) {
        let identities = match scheme {
            "digest" => self.service.prove_digest(credential, self.address, self.must_authenticate),
            // The address is known without proof.
            "ip" => return self.reply(xid, Ok(Answer::Done)),
            _ => {
                let attempt = LoginAttempt { host: self.address, mechanism: scheme, user: None };
                self.service.options.login_log.failed(attempt, "the scheme is not offered");
                Vec::new()
            }
        };
        let is_login = identities.first().map(|proved| self.service.is_login(proved, self.kind));
        if let Some(is_login) = is_login
            && identities.into_iter().all(|identity| self.add_identity(identity))
        {
            self.must_authenticate &= !is_login;
            self.reply(xid, Ok(Answer::Done));
        } else {
            self.refuse(xid);
        }
    }

    /// Handles a client's SASL token: an empty one asks for the challenge, the next one responds to
    /// it.
    pub(super) fn authenticate_by_sasl(&mut self, xid: u64, token: &[u8]) {
        if let Some(handshake) = self.kerberos.take() {
            return self.continue_kerberos(xid, handshake, token);
        }
        let is_proved = self.identities.iter().any(|identity| identity.scheme == "sasl");
        match self.sasl.take() {
            // An authenticated client cannot become another user. Some clients send an empty token
            // last.
            _ if is_proved && token.is_empty() => self.reply(xid, Ok(Answer::Token(Vec::new()))),
            None if !is_proved && token.is_empty() => {
                let Ok(nonce) = self.service.options.secrets.random_bytes::<NONCE_SIZE>() else {
                    return self.refuse(xid);
                };
                let nonce = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, nonce);
                let exchange = Exchange::new(nonce);
                self.reply(xid, Ok(Answer::Token(exchange.challenge())));
                self.sasl = Some(exchange);
            }
            None => self.refuse(xid),
            Some(exchange) => {
                let proved = exchange.verify(token, &self.service.options.sasl.users);
                let user = proved.as_ref().ok().map(|proved| proved.user.as_str());
                let attempt = LoginAttempt { host: self.address, mechanism: "sasl", user };
                match &proved {
                    Ok(_) => self.service.options.login_log.succeeded(attempt),
                    Err(error) => {
                        self.service.options.login_log.failed(attempt, &error.to_string())
                    }
                }
                let Ok(proved) = proved else { return self.refuse(xid) };
                let identity = Identity { scheme: "sasl".to_owned(), id: proved.user };
                let is_login = self.service.is_login(&identity, self.kind);
                if !self.add_identity(identity) {
                    return self.refuse(xid);
                }
                self.must_authenticate &= !is_login;
                self.reply(xid, Ok(Answer::Token(proved.token)));
            }
        }
    }

    /// Adds a proved identity. Returns false if there are too many.
    pub(super) fn add_identity(&mut self, identity: Identity) -> bool {
        if self.identities.contains(&identity) {
            return true;
        }
        if self.identities.len() >= IDENTITIES_MAX {
            return false;
        }
        let mut identities = self.identities.to_vec();
        if self.service.is_super(&identity) {
            identities.push(Identity { scheme: acl::SUPER.to_owned(), id: String::new() });
        }
        identities.push(identity);
        self.identities = identities.into();
        let identities = Arc::clone(&self.identities);
        // Watch events are checked against ACLs with that copy of the identities.
        self.service.live.set_identities(self.connection_id, identities);
        true
    }

    /// Reports that authentication failed, and closes the connection.
    pub(super) fn refuse(&self, xid: u64) {
        self.reply(xid, Err(CoordinationError::AuthFailed));
        self.outbox.close(Closed::Because(CoordinationError::AuthFailed));
    }
}
