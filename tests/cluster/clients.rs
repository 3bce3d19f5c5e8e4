//! Our clients of coordinators and brokers against real servers.

mod bootstrap;
mod coordination_client;
mod handover;
mod kafka_client;
mod pipelining;
mod search;
mod share_fetch;
