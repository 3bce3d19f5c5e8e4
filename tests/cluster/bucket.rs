//! Tiered storage, the backup and restores, with a folder as the bucket.

mod accidents;
mod erasure;
mod lookups;
mod recoveries;
mod repairs;
mod restores;
mod retention;
mod rig;
mod settings;
mod slow_lines;
mod tiering;
