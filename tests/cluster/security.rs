//! TLS and logins between the servers of a cluster.

mod coordinator_login;
mod tls;
