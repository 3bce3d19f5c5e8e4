//! The web console, for any cluster that speaks Kafka's protocol.
//!
//! A `viewer` polls the cluster into a `snapshot` and keeps its `history`. The `router` turns each
//! request into a `visit`, from which `pages` and `changes` render HTML with the parts of `ui`. The
//! script in `assets/` only refreshes pages, streams `records` into them, and handles keys.
//!
//! This crate is compiled without optimization: a request must do little for each topic or group.

mod changes;
mod connect;
mod failure;
mod history;
mod limits;
mod links;
mod options;
mod pages;
mod prefix;
mod problems;
mod records;
mod router;
mod sessions;
mod sign_on;
mod snapshot;
mod text;
mod ui;
mod viewer;
mod visit;

use std::io;
use std::sync::Arc;

use ottla_common::http::{self, Hosts, ServerOptions};
use ottla_common::net::{ConnectionLimits, LimitKeys, Listener, ListeningSockets};
use ottla_common::scram::random_salt;
use ottla_common::shutdown::Shutdown;
use tokio::runtime::{Builder, Runtime};

pub use options::{ConsoleOptions, RegistryFor};

/// A console on threads of its own, so that it delays no broker of the same process. Dropping it
/// stops it.
pub struct RunningConsole {
    pub url: String,
    runtimes: Vec<Runtime>,
}

impl Drop for RunningConsole {
    fn drop(&mut self) {
        self.runtimes.drain(..).for_each(Runtime::shutdown_background);
    }
}

/// Serves the console. It needs no cluster to start, and says so on its pages while there is none.
pub fn start(sockets: ListeningSockets, options: ConsoleOptions) -> io::Result<RunningConsole> {
    let mut address = sockets.address();
    if address.ip().is_unspecified() {
        address.set_ip(std::net::Ipv4Addr::LOCALHOST.into());
    }
    let url = format!("{}://{address}", if options.tls.is_some() { "https" } else { "http" });
    let mut console = RunningConsole { url, runtimes: Vec::new() };
    for (name, threads) in [("console", 2), ("console-poll", 1)] {
        let mut builder = Builder::new_multi_thread();
        console
            .runtimes
            .push(builder.worker_threads(threads).thread_name(name).enable_all().build()?);
    }
    let (serving, polling) =
        (console.runtimes[0].handle().clone(), console.runtimes[1].handle().clone());
    let _entered = serving.enter();
    let limits =
        ConnectionLimits { connections_max: limits::CONNECTIONS_MAX, ..ConnectionLimits::NONE };
    let listener = Listener::new(sockets.into_current_runtime()?, limits, LimitKeys::NONE);
    let server = ServerOptions {
        tls: options.tls.clone(),
        hosts: Hosts::named(&options.hosts),
        body_size_max: limits::FORM_BYTES_MAX,
        ..ServerOptions::default()
    };
    let router = router::Router::new(options, polling, address.port(), random_salt()?);
    serving.spawn(http::serve(listener, Arc::new(router), server, Shutdown::new()));
    Ok(console)
}
