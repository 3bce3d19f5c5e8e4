//! What the tests of all crates share: seeds, short and full forms, folders, ports and waiting.

mod cargo;
mod folders;
mod ports;
mod seeds;
mod waiting;

pub use cargo::cargo;
pub use folders::folder;
pub use ports::{free_address, free_port, free_ports};
pub use seeds::{sample, seed, seeds, short_or_full};
pub use waiting::until;
