//! `why`: each cause is made on purpose on real brokers, and has to be named.

mod access;
mod brokers;
mod demo;
mod groups;
mod queues;
mod rig;
