//! A cluster's records and metadata in a bucket: for tiered storage, and for a restore after all
//! machines are lost. The crate knows no log and no broker; they come in through
//! [`archiver::LedLog`], so that the simulator runs the same code.
//!
//! ```text
//! owners/<cluster id>/<incarnation>-<id>        who may write; a restore adds one
//! clusters/<cluster id>/
//!     topics/<topic id>/<partition>/
//!         <generation>-<offset>-<random>.log    a piece: an index, then batches as on disk
//!         <generation>-<offset>-<random>.page   the older extents of manifests
//!         manifests/<generation>-<sequence>-<random>
//!     tails/<time>-<broker>-<size>-<random>     the newest pieces of many partitions
//!     tree/<incarnation>-<time>-<random>        the cluster's znodes
//! ```
//!
//! - Objects never change, and no name is used twice. Nothing needs a conditional write.
//! - A partition's leader writes pieces, then a manifest, then the *pointer*, a znode that names
//!   the manifest. The pointer is fenced like every write of a leader.
//! - The newest manifest of a partition names only objects that exist: an object is deleted after
//!   a manifest without it was committed, and after a delay.
//! - Only committed, flushed and decided records are uploaded. So each piece can list its own
//!   aborted transactions, and all replicas agree with it unless an election was unclean.

pub mod archiver;
pub mod bucket;
mod cache;
pub mod error;
pub mod format;
pub mod limits;
pub mod names;
pub mod owners;
pub mod reader;
pub mod recovery;
pub mod replace;
pub mod restore;
pub mod rules;
pub mod store;
pub mod tails;
pub mod verify;
