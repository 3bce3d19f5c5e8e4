//! What a server does only in the container image: it checks the volumes that hold its data, and
//! answers the image's health check. The image's entry point is in the command line's crate.

pub mod data_dirs;
pub mod health;
mod mounts;

/// The image sets this variable to 1.
const VARIABLE: &str = "OTTLA_CONTAINER";

/// Whether this process runs in the image.
pub fn is_inside() -> bool {
    std::env::var_os(VARIABLE).is_some_and(|value| value == "1")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerKind {
    Broker,
    Coordinator,
}

impl ServerKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Broker => "broker",
            Self::Coordinator => "coordinator",
        }
    }
}
