//! Our clients of coordinators and brokers against real servers.

mod bootstrap;
mod coordination_client;
mod kafka_client;
mod search;
mod share_fetch;
