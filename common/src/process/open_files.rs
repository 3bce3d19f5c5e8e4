//! The process's limit on open files.

use rustix::process::{Resource, getrlimit, setrlimit};

/// Raises the soft limit on open files to the hard limit. Shells and service managers start with a
/// lower one (often 1,024) for programs that use `select`; a server needs a descriptor for each
/// connection and each partition that is written to.
pub fn raise_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // On failure the old limit stays.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// The soft limit on open files.
pub fn files_allowed() -> usize {
    let allowed = getrlimit(Resource::Nofile).current;
    allowed.and_then(|allowed| usize::try_from(allowed).ok()).unwrap_or(usize::MAX)
}
