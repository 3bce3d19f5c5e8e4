//! Measures the time until all watchers of a node have received an event.

use std::net::SocketAddr;

use clap::Args;
use ottla_common::latencies::Latencies;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::client::{Session, create, get, set};
use super::{open_all, server_of};

/// The load of `fan-out`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Watching {
    /// Number of sessions that watch the same node
    #[arg(long, default_value_t = 1_000)]
    watchers: usize,
    /// Number of changes of the node
    #[arg(long, default_value_t = 20)]
    rounds: u32,
}

const PATH: &str = "/fan-out";

async fn watch(mut session: Session) -> anyhow::Result<Session> {
    session.call(&get(PATH.to_owned(), true)).await?;
    Ok(session)
}

async fn receive_event(mut session: Session) -> anyhow::Result<(Session, Instant)> {
    while !session.next().await?.is_event() {}
    Ok((session, Instant::now()))
}

/// Changes the watched node repeatedly and measures the time from each request to the last event.
pub(crate) async fn run(servers: &[SocketAddr], watching: Watching) -> anyhow::Result<Value> {
    let mut writer = Session::open(server_of(servers, 0)?).await?;
    writer.ask(&create(PATH.to_owned(), b"")).await?;
    let mut watchers = open_all(servers, watching.watchers).await?;
    let mut last = Latencies::default();
    for _ in 0..watching.rounds {
        let mut tasks = JoinSet::new();
        for session in watchers.drain(..) {
            tasks.spawn_local(watch(session));
        }
        let mut receiving = JoinSet::new();
        while let Some(session) = tasks.join_next().await {
            receiving.spawn_local(receive_event(session??));
        }
        // Let every task run once, so that all of them are waiting.
        tokio::task::yield_now().await;
        let began = Instant::now();
        let mut latest = began;
        writer.call(&set(PATH.to_owned(), b"x")).await?;
        while let Some(heard) = receiving.join_next().await {
            let (session, at) = heard??;
            latest = latest.max(at);
            watchers.push(session);
        }
        last.add(latest - began, 1);
    }
    Ok(json!({ "p50_ms": last.percentiles().p50_ms, "p99_ms": last.percentiles().p99_ms }))
}
