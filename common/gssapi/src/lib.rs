//! Safe calls into MIT Kerberos's GSS-API library (RFC 2744). The library is loaded at its first
//! use, so a build needs no headers, and a process without Kerberos needs no library.
//!
//! This is the only crate with `unsafe` code. It holds no policy: `ottla_common::kerberos` has the
//! SASL exchange, the mapping of names and the detection of replays.

mod context;
mod error;
mod ffi;
mod handles;
mod settings;

pub use context::{Accepted, Context, Initiation};
pub use error::{Error, ErrorKind};
pub use handles::{Credential, Name};
pub use settings::Settings;
