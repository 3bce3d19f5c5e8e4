//! A load of sessions that send requests as fast as they are answered, or at a fixed rate.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context;
use clap::{Args, ValueEnum};
use fastrand::Rng;
use ottla_common::latencies::Latencies;
use ottla_coordinator::frontends::zookeeper::messages::{Request, error_code};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::client::{Session, create, get, set};
use super::{open_all, reconnect};

/// The number of nodes that are set and read.
const KEYS: usize = 1_000;

/// The requests of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Work {
    /// Create nodes, each session below its own parent
    Create,
    /// Set the data of one of 1,000 nodes
    Set,
    /// Read the data of one of 1,000 nodes
    Get,
    /// 90 % reads and 10 % writes of one of 1,000 nodes
    Mixed,
}

/// The load of `run`.
#[derive(Args, Clone, Debug)]
pub(crate) struct Load {
    /// Kind of requests
    #[arg(long, value_enum)]
    work: Work,
    /// Number of sessions, distributed over the servers
    #[arg(long, default_value_t = 64)]
    sessions: usize,
    /// Size of a node's data, in bytes
    #[arg(long, default_value_t = 100)]
    size: usize,
    /// Requests in flight per session
    #[arg(long, default_value_t = 1)]
    depth: usize,
    /// Requests per second of all sessions together [default: as many as are answered]. With a
    /// rate, latency counts from the time when a request was due
    #[arg(long)]
    rate: Option<f64>,
    /// Seconds before the measurement starts
    #[arg(long, default_value_t = 1.0)]
    warm_up: f64,
    /// Seconds of the measurement
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
}

/// The results of a session.
#[derive(Default)]
struct Results {
    took: Latencies,
    refused: u64,
    reconnects: u64,
}

/// A session's state.
struct Worker {
    servers: Rc<[SocketAddr]>,
    /// The session's number, from 0.
    number: usize,
    load: Rc<Load>,
    data: Rc<[u8]>,
    random: Rng,
    created: u64,
    /// A random ID in the paths of created nodes, so that runs do not collide.
    run: u64,
    period: Period,
    /// When the next request is due, with a fixed rate.
    due: Instant,
    /// When each request in flight was sent or due, oldest first.
    sent: VecDeque<Instant>,
    results: Results,
}

/// The period of the measurement.
#[derive(Clone, Copy)]
struct Period {
    from: Instant,
    to: Instant,
}

impl Worker {
    fn key(&mut self) -> String {
        format!("/load/key-{}", self.random.usize(..KEYS))
    }

    fn request(&mut self) -> Request {
        match self.load.work {
            Work::Create => {
                self.created += 1;
                create(format!("/load/{}-{}/{}", self.run, self.number, self.created), &self.data)
            }
            Work::Set => set(self.key(), &self.data),
            Work::Get => get(self.key(), false),
            Work::Mixed if self.random.usize(..10) == 0 => set(self.key(), &self.data),
            Work::Mixed => get(self.key(), false),
        }
    }

    /// The interval between two requests of a session, with a fixed rate.
    fn every(&self) -> Option<Duration> {
        let sessions = f64::from(u32::try_from(self.load.sessions).unwrap_or(1));
        self.load.rate.map(|rate| Duration::from_secs_f64(sessions / rate))
    }

    /// Sends the requests that are due and waits for one reply.
    async fn turn(&mut self, session: &mut Session) -> anyhow::Result<()> {
        if let Some(every) = self.every() {
            sleep_until(self.due).await;
            self.sent.push_back(self.due);
            session.put(&self.request());
            self.due += every;
        } else {
            while self.sent.len() < self.load.depth {
                self.sent.push_back(Instant::now());
                session.put(&self.request());
            }
        }
        session.flush().await?;
        let reply = session.next().await?;
        let refused = reply.err != error_code::OK;
        let began = self.sent.pop_front().context("the server sent a reply without a request")?;
        let now = Instant::now();
        if now >= self.period.from && now < self.period.to {
            self.results.refused += u64::from(refused);
            self.results.took.add(now - began, 1);
        }
        Ok(())
    }

    /// Sends requests until the measurement ends, and reconnects after failures.
    async fn ask(mut self, mut session: Session) -> anyhow::Result<Results> {
        // Stagger the sessions, so that a fixed rate does not arrive in bursts.
        self.due += self.every().unwrap_or_default().mul_f64(self.random.f64());
        let mut next = self.number;
        while Instant::now() < self.period.to {
            if self.turn(&mut session).await.is_err() {
                // Requests in flight may have been executed or not. With a fixed rate, later ones
                // count as late.
                self.results.reconnects += 1;
                self.sent.clear();
                session = reconnect(&self.servers, &session, &mut next).await?;
            }
        }
        Ok(self.results)
    }
}

/// Creates the nodes that are set and read, or the parents of those that will be created.
async fn prepare(servers: &[SocketAddr], load: &Load, run: u64, data: &[u8]) -> anyhow::Result<()> {
    let mut session = open_all(servers, 1).await?.pop().context("a session")?;
    session.ask(&create("/load".to_owned(), b"")).await?;
    let names = match load.work {
        Work::Create => (0..load.sessions).map(|number| format!("/load/{run}-{number}")).collect(),
        _ => (0..KEYS).map(|key| format!("/load/key-{key}")).collect::<Vec<_>>(),
    };
    for batch in names.chunks(100) {
        let sets = load.work != Work::Create;
        for name in batch {
            session.put(&create(name.clone(), if sets { data } else { b"" }));
            // The node may exist from an earlier run, with data of another size.
            if sets {
                session.put(&set(name.clone(), data));
            }
        }
        session.flush().await?;
        for _ in 0..batch.len() * if sets { 2 } else { 1 } {
            session.next().await?;
        }
    }
    Ok(())
}

/// Runs the load and returns its throughput and latency.
pub(crate) async fn run(servers: &[SocketAddr], load: Load) -> anyhow::Result<Value> {
    let data: Rc<[u8]> = vec![b'x'; load.size].into();
    let run_number = fastrand::u64(..);
    prepare(servers, &load, run_number, &data).await?;
    let sessions = open_all(servers, load.sessions).await?;
    let from = Instant::now() + Duration::from_secs_f64(load.warm_up);
    let period = Period { from, to: from + Duration::from_secs_f64(load.seconds) };
    let load = Rc::new(load);
    let mut workers = JoinSet::new();
    for (number, session) in sessions.into_iter().enumerate() {
        let worker = Worker {
            number,
            load: Rc::clone(&load),
            data: Rc::clone(&data),
            random: Rng::new(),
            created: 0,
            run: run_number,
            servers: servers.into(),
            period,
            due: Instant::now(),
            sent: VecDeque::new(),
            results: Results::default(),
        };
        workers.spawn_local(worker.ask(session));
    }
    let mut all = Results::default();
    while let Some(done) = workers.join_next().await {
        let results = done??;
        all.took.merge(&results.took);
        all.refused += results.refused;
        all.reconnects += results.reconnects;
    }
    let Results { took, refused, reconnects } = all;
    let total = f64::from(u32::try_from(took.count()).unwrap_or(u32::MAX));
    Ok(json!({
        "ops_per_second": total / load.seconds,
        "p50_ms": took.percentiles().p50_ms,
        "p99_ms": took.percentiles().p99_ms,
        "p999_ms": took.percentiles().p999_ms,
        "longest_ms": took.percentiles().max_ms,
        "refused": refused,
        "reconnects": reconnects,
    }))
}
