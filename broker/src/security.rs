//! Authentication. Brokers prove who they are with [`inter_broker`]. Clients of SASL listeners go
//! through a [`login`], whose messages the [`authenticator`] passes to one of the mechanisms
//! [`plain`], [`scram`] (also for [`delegation`] tokens), [`oauthbearer`] and [`gssapi`].
//! [`scram_accounts`] finds SCRAM's credentials. [`sessions`] ends the connections whose credential
//! is gone.
//!
//! The [`authorizer`] then limits what a client may do, and the [`audit`] log records it.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub(crate) mod audit;
pub(crate) mod authenticator;
pub(crate) mod authorizer;
pub(crate) mod delegation;
mod group_claims;
pub(crate) mod gssapi;
pub mod inter_broker;
pub(crate) mod jwks;
pub(crate) mod jwt;
pub(crate) mod login;
pub(crate) mod mechanism;
pub(crate) mod membership_warnings;
pub(crate) mod oauthbearer;
pub(crate) mod plain;
pub(crate) mod scram;
pub(crate) mod scram_accounts;
pub(crate) mod sessions;
