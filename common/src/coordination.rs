//! The coordinator's native protocol and its clients.
//!
//! [`protocol`] defines the messages and [`codec`] their frames. [`client`] maintains a session,
//! [`subscription`] follows a subtree, and [`leader_election`] elects one of several clients.
//! [`admin_client`] talks to a single member without a session.

#![deny(clippy::indexing_slicing, clippy::cast_possible_truncation, clippy::cast_sign_loss)]

pub mod admin_client;
pub mod client;
pub mod codec;
pub mod leader_election;
pub mod login;
pub(crate) mod message_pack;
pub mod protocol;
pub mod subscription;
