//! Tiered storage, the backup and restores, with a folder as the bucket.

mod accidents;
mod lookups;
mod restores;
mod retention;
mod rig;
mod tiering;
