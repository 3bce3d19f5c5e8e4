//! Looks up host names with the system's resolver, for listening and for dialling.
//!
//! When the first of two name servers is silent, every lookup takes seconds and then succeeds. So a
//! lookup has a timeout of its own, continues when its caller gives up, and leaves its result for
//! the next attempt. Quick lookups are never cached: a server that moves is found at once.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

/// The C library's defaults allow 5 s for each of two attempts at each of three name servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);

/// A lookup that takes longer is slow.
pub const SLOW_LOOKUP: Duration = Duration::from_millis(250);

/// How long the result of a slow lookup is used in place of further slow ones. Java caches every
/// result for as long.
const KEPT_FOR: Duration = Duration::from_secs(30);

/// One for the process, like the resolver itself. It holds nothing that belongs to one server.
static SYSTEM: LazyLock<Arc<Resolver>> = LazyLock::new(|| Resolver::new(ask_system));

/// The addresses with port 0, or why there are none.
type Answer = Result<Vec<SocketAddr>, String>;

struct Resolver {
    /// Blocks, and cannot be interrupted.
    ask: Box<dyn Fn(&str) -> Answer + Send + Sync>,
    lookups: Mutex<Lookups>,
}

#[derive(Default)]
struct Lookups {
    /// Callers share these, so that a silent name server holds one thread for each name.
    running: HashMap<String, watch::Receiver<Option<Answer>>>,
    /// The results of slow lookups, and when those ended.
    kept: HashMap<String, (Vec<SocketAddr>, Instant)>,
}

/// The addresses of a host name or an IP address, in the system's order of preference. Never empty.
pub async fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let found = SYSTEM.look_up(host).await;
    let mut addresses =
        found.map_err(|reason| io::Error::other(format!("cannot resolve {host}: {reason}")))?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

fn ask_system(host: &str) -> Answer {
    let found = (host, 0)
        .to_socket_addrs()
        .map_err(|error| error.to_string().replace("failed to lookup address information: ", ""))?;
    let addresses: Vec<_> = found.collect();
    if addresses.is_empty() { Err("it has no address".to_owned()) } else { Ok(addresses) }
}

impl Resolver {
    fn new(ask: impl Fn(&str) -> Answer + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { ask: Box::new(ask), lookups: Mutex::default() })
    }

    async fn look_up(self: &Arc<Self>, host: &str) -> Answer {
        let kept = self.kept(host);
        let mut running = self.begin(host).map_err(|error| error.to_string())?;
        let patience = if kept.is_some() { SLOW_LOOKUP } else { LOOKUP_TIMEOUT };
        let ended = timeout(patience, running.wait_for(Option::is_some)).await;
        let answer = ended.ok().and_then(|answer| answer.ok()?.clone());
        let late = || Err(format!("no name server answered in {} s", LOOKUP_TIMEOUT.as_secs()));
        answer.or(kept.map(Ok)).unwrap_or_else(late)
    }

    fn kept(&self, host: &str) -> Option<Vec<SocketAddr>> {
        let kept = &mut self.lookups.lock().kept;
        kept.retain(|_, (_, ended_at)| ended_at.elapsed() < KEPT_FOR);
        kept.get(host).map(|(addresses, _)| addresses.clone())
    }

    /// Starts a lookup, or joins the one that is running.
    fn begin(self: &Arc<Self>, host: &str) -> io::Result<watch::Receiver<Option<Answer>>> {
        let mut lookups = self.lookups.lock();
        if let Some(running) = lookups.running.get(host) {
            return Ok(running.clone());
        }
        let (sender, receiver) = watch::channel(None);
        let (resolver, name) = (Arc::clone(self), host.to_owned());
        // Not in the runtime's pool: disks need its threads, and a runtime's end waits for them.
        std::thread::Builder::new()
            .name("lookup".to_owned())
            .spawn(move || sender.send_replace(Some(resolver.run(name))))?;
        lookups.running.insert(host.to_owned(), receiver.clone());
        Ok(receiver)
    }

    fn run(&self, host: String) -> Answer {
        let began = Instant::now();
        let answer = (self.ask)(&host);
        let mut lookups = self.lookups.lock();
        lookups.running.remove(&host);
        match &answer {
            Ok(addresses) if began.elapsed() > SLOW_LOOKUP => {
                lookups.kept.insert(host, (addresses.clone(), Instant::now()))
            }
            _ => lookups.kept.remove(&host),
        };
        answer
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// Each lookup waits for the next answer that the test sends.
    fn scripted() -> (Arc<Resolver>, mpsc::Sender<Answer>) {
        let (sender, answers) = mpsc::channel();
        let answers = Mutex::new(answers);
        let ask = move |_: &str| answers.lock().recv().unwrap_or(Err("the test is over".into()));
        (Resolver::new(ask), sender)
    }

    fn at(last: u8) -> Answer {
        Ok(vec![SocketAddr::from(([192, 0, 2, last], 0))])
    }

    /// Lets the running lookup end with `answer`.
    async fn end(resolver: &Arc<Resolver>, answers: &mpsc::Sender<Answer>, answer: Answer) {
        let mut running = resolver.lookups.lock().running["host"].clone();
        answers.send(answer).unwrap();
        running.wait_for(Option::is_some).await.unwrap();
    }

    #[tokio::test]
    async fn a_slow_lookup_outlasts_its_callers_and_serves_the_next_one() {
        let (resolver, answers) = scripted();
        for _caller in 0..4 {
            assert!(timeout(SLOW_LOOKUP, resolver.look_up("host")).await.is_err());
        }
        end(&resolver, &answers, at(1)).await;
        assert_eq!(resolver.look_up("host").await, at(1), "without waiting for another answer");

        end(&resolver, &answers, Err("no such name".into())).await;
        assert_eq!(resolver.kept("host"), None, "a name that is gone has no addresses");
    }

    #[tokio::test]
    async fn a_host_that_has_moved_is_found_at_once() {
        let (resolver, answers) = scripted();
        for last in 1..=3 {
            answers.send(at(last)).unwrap();
            assert_eq!(resolver.look_up("host").await, at(last));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_that_never_ends_fails() {
        let (resolver, _answers) = scripted();
        let reason = resolver.look_up("host").await.unwrap_err();
        assert_eq!(reason, "no name server answered in 30 s");
    }
}
