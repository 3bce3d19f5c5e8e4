//! Three tasks of `zookeeper-load`: `fill` creates many nodes, `hold` keeps many idle sessions
//! open, and `wait` measures the time until every server answers.

use std::net::SocketAddr;
use std::time::Duration;

use clap::Args;
use ottla_coordinator::frontends::zookeeper::messages::{error_code, xid};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

use super::client::{Session, create, get};
use super::{open_all, server_of};

/// Nodes per parent.
const NODES_PER_PARENT: usize = 1_000;

/// The ping interval of idle sessions.
const PING_EVERY: Duration = Duration::from_secs(10);

/// The pause before the next attempt to reach a server.
const RETRY_AFTER: Duration = Duration::from_millis(5);

/// The load of `fill`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Fill {
    /// Number of nodes to create
    #[arg(long, default_value_t = 1_000_000)]
    nodes: usize,
    /// Size of their data, in bytes
    #[arg(long, default_value_t = 100)]
    size: usize,
    /// Number of sessions that create them
    #[arg(long, default_value_t = 3)]
    sessions: usize,
    /// Requests in flight per session
    #[arg(long, default_value_t = 200)]
    depth: usize,
}

async fn fill_parents(mut session: Session, parents: Vec<usize>, fill: Fill) -> anyhow::Result<()> {
    let data = vec![b'x'; fill.size];
    for parent in parents {
        session.call(&create(format!("/fill/{parent}"), b"")).await?;
        let (mut asked, mut answered) = (0, 0);
        while answered < NODES_PER_PARENT {
            while asked < NODES_PER_PARENT && asked - answered < fill.depth {
                session.put(&create(format!("/fill/{parent}/node-{asked:04}"), &data));
                asked += 1;
            }
            session.flush().await?;
            let reply = session.next().await?;
            anyhow::ensure!(reply.err == error_code::OK, "answered with error {}", reply.err);
            answered += 1;
        }
    }
    Ok(())
}

/// Creates the nodes.
pub(crate) async fn fill(servers: &[SocketAddr], fill: Fill) -> anyhow::Result<Value> {
    let began = Instant::now();
    let mut sessions = open_all(servers, fill.sessions).await?;
    if let Some(first) = sessions.first_mut() {
        first.call(&create("/fill".to_owned(), b"")).await?;
    }
    let parents = fill.nodes.div_ceil(NODES_PER_PARENT);
    let mut tasks = JoinSet::new();
    for (number, session) in sessions.into_iter().enumerate() {
        let own = (number..parents).step_by(fill.sessions).collect();
        tasks.spawn_local(fill_parents(session, own, fill.clone()));
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(json!({ "nodes": parents * NODES_PER_PARENT, "seconds": began.elapsed().as_secs_f64() }))
}

/// Pings so that the session does not expire. The random delay spreads the pings of all sessions.
async fn idle(mut session: Session) -> anyhow::Result<()> {
    sleep(PING_EVERY.mul_f64(fastrand::f64())).await;
    let mut pings = interval(PING_EVERY);
    loop {
        pings.tick().await;
        session.put_ping();
        session.flush().await?;
        while session.next().await?.xid != xid::PING {}
    }
}

/// Opens sessions, reports that they are open, and keeps them alive until stdin is closed.
pub(crate) async fn hold(servers: &[SocketAddr], sessions: usize) -> anyhow::Result<Value> {
    let began = Instant::now();
    let opened = open_all(servers, sessions).await?;
    println!("{}", json!({ "sessions": sessions, "seconds": began.elapsed().as_secs_f64() }));
    let mut tasks = JoinSet::new();
    for session in opened {
        tasks.spawn_local(idle(session));
    }
    let mut until_end = [0];
    while tokio::io::stdin().read(&mut until_end).await? > 0 {}
    // A task ends only when its session is lost.
    let lost = std::iter::from_fn(|| tasks.try_join_next()).count();
    Ok(json!({ "lost": lost }))
}

/// Waits until each server opens a session and answers a read.
pub(crate) async fn wait(servers: &[SocketAddr]) -> anyhow::Result<Value> {
    let began = Instant::now();
    for number in 0..servers.len() {
        let server = server_of(servers, number)?;
        loop {
            let answered = async {
                let mut session = Session::open(server).await?;
                session.call(&get("/".to_owned(), false)).await
            };
            if answered.await.is_ok() {
                break;
            }
            sleep(RETRY_AFTER).await;
        }
    }
    Ok(json!({ "seconds": began.elapsed().as_secs_f64() }))
}
