//! `zookeeper-load`: a load generator for servers that speak ZooKeeper's protocol. Prints one line
//! of JSON. `compare_zookeeper.py` runs it.
//!
//! It has one thread, since it shares the machine with the servers that it measures.

mod bulk;
mod client;
mod failover;
mod fan_out;
mod workload;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use clap::{Parser, Subcommand};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep, timeout};

use self::client::{Expired, Session};

/// Sessions that are opened at the same time.
const OPENED_IN_PARALLEL: usize = 64;

/// How long to try to open a session.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause before the next attempt to connect.
const PAUSE: Duration = Duration::from_millis(2);

/// How long to wait for a server to accept a session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Load servers that speak ZooKeeper's protocol
#[derive(Parser)]
struct Arguments {
    /// Servers: HOST:PORT,HOST:PORT…
    #[arg(long, value_delimiter = ',', required = true)]
    servers: Vec<SocketAddr>,
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Send requests as fast as they are answered, or at a fixed rate
    Run(workload::Load),
    /// Change a node that many sessions watch
    FanOut(fan_out::Watching),
    /// Create many nodes
    Fill(bulk::Fill),
    /// Open sessions and keep them alive until the input ends
    Hold {
        /// Number of sessions
        #[arg(long, default_value_t = 10_000)]
        sessions: usize,
    },
    /// Wait until all servers answer
    Wait,
    /// Kill a server and measure the time until writes succeed again
    Failover(failover::Kill),
}

/// The server for the session with this number.
fn server_of(servers: &[SocketAddr], number: usize) -> anyhow::Result<SocketAddr> {
    servers.get(number % servers.len()).copied().context("a server")
}

/// Opens sessions, distributed over the servers. Retries, since a server without a leader refuses
/// them.
async fn open_all(servers: &[SocketAddr], count: usize) -> anyhow::Result<Vec<Session>> {
    let opening = |number| async move {
        let began = Instant::now();
        loop {
            match Session::open(server_of(servers, number)?).await {
                Err(error) if began.elapsed() > OPEN_TIMEOUT => return Err(error),
                Err(_) => sleep(PAUSE).await,
                Ok(session) => return Ok(session),
            }
        }
    };
    stream::iter(0..count).map(opening).buffered(OPENED_IN_PARALLEL).try_collect().await
}

/// Resumes a session at the next server that accepts it, or opens a new one if it has expired.
/// `next` counts the attempts over all servers.
async fn reconnect(
    servers: &[SocketAddr],
    lost: &Session,
    next: &mut usize,
) -> anyhow::Result<Session> {
    loop {
        sleep(PAUSE).await;
        *next += 1;
        let server = server_of(servers, *next)?;
        match timeout(CONNECT_TIMEOUT, lost.resume(server)).await {
            Ok(Ok(session)) => return Ok(session),
            Ok(Err(error)) if error.is::<Expired>() => {
                if let Ok(Ok(session)) = timeout(CONNECT_TIMEOUT, Session::open(server)).await {
                    return Ok(session);
                }
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let Arguments { servers, task } = Arguments::parse();
    let tasks = LocalSet::new();
    let result = tasks.run_until(async {
        match task {
            Task::Run(load) => workload::run(&servers, load).await,
            Task::FanOut(watching) => fan_out::run(&servers, watching).await,
            Task::Fill(fill) => bulk::fill(&servers, fill).await,
            Task::Hold { sessions } => bulk::hold(&servers, sessions).await,
            Task::Wait => bulk::wait(&servers).await,
            Task::Failover(kill) => failover::run(&servers, kill).await,
        }
    });
    println!("{}", result.await?);
    Ok(())
}
