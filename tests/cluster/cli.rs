//! `ottla dev` and the command line, as processes.

mod adoption;
mod commands;
mod coordinator;
mod dev;
mod group_kinds;
mod import;
mod operators;
mod outcomes;
mod profiles;
mod readme;
mod records;
mod schemas;
mod scripts;
mod secure;
mod servers;
mod test_cluster;
