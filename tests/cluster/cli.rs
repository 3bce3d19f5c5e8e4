//! `ottla dev` and the command line, as processes.

mod adoption;
mod dev;
mod group_kinds;
mod import;
mod operators;
mod readme;
mod records;
mod schemas;
