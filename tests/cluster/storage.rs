//! Log directories of running brokers, and data of earlier releases.

mod log_dirs;
mod losses;
mod open_files;
mod released_data;
mod scrub;
mod trash;
mod unusable;
