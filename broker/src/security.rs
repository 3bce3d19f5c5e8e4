//! Authentication. Brokers prove who they are with [`inter_broker`]. Clients of SASL listeners go
//! through a [`login`], whose messages the [`authenticator`] passes to one of the mechanisms
//! [`plain`], [`scram`] (also for [`delegation`] tokens) and [`oauthbearer`].
//! [`sessions`] ends the connections whose credential is gone.
//!
//! The [`authorizer`] then limits what a client may do, and the [`audit`] log records it.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod audit;
pub mod authenticator;
pub mod authorizer;
pub mod delegation;
pub mod inter_broker;
pub mod jwks;
pub mod jwt;
pub mod login;
pub mod mechanism;
pub mod oauthbearer;
pub mod plain;
pub mod scram;
pub mod scram_accounts;
pub mod sessions;
