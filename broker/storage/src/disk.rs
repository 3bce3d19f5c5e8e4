//! The file system as storage sees it. All access to the disk goes through [`files`], which tests
//! can make fail or lose power.

pub mod discard;
pub mod disk_space;
pub mod files;
pub mod folder_names;
pub mod open_files;
pub mod parallel;
pub mod reserve;
pub mod trash;
pub mod volume;
