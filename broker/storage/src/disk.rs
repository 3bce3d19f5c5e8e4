//! The file system as storage sees it. All access to the disk goes through [`files`], which tests
//! can make fail or lose power.

pub mod activity;
pub(crate) mod background;
pub(crate) mod bad_blocks;
pub mod client_delay;
pub mod device;
pub mod discard;
pub(crate) mod disk_space;
pub mod files;
pub(crate) mod folder_names;
pub mod judge;
pub(crate) mod open_files;
pub mod page_cache;
pub(crate) mod parallel;
mod preallocation;
pub mod probation;
pub(crate) mod reserve;
pub(crate) mod salvage;
pub(crate) mod stamp;
pub mod sync_times;
pub(crate) mod trash;
pub mod usage;
pub(crate) mod volume;
mod write_back;
