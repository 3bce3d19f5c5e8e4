//! Coordinator ensembles: start, changes of members, and recovery from backups.

mod half_wrong;
mod members;
mod recovery;
mod restored_tree;
mod start;
