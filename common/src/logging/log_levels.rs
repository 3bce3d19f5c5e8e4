//! Log levels per module that can be listed and changed while the process runs, as Kafka's
//! `BROKER_LOGGER` configs do.
//!
//! A *logger* is a module path (`ottla_groups::shard`), or [`ROOT`]. A module without a
//! level inherits that of its parent. A logger becomes known when the program first reaches a log
//! statement in it, whether or not the statement is enabled.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::Context;

use super::aliases;

/// The logger whose level applies where no module has one.
pub const ROOT: &str = "root";

/// The log levels of a process. Clones share them.
#[derive(Clone, Debug)]
pub struct LogLevels {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    levels: RwLock<Levels>,
    /// Modules in which a log statement has been reached.
    known: Mutex<BTreeSet<&'static str>>,
}

#[derive(Clone, Debug)]
struct Levels {
    root: LevelFilter,
    set: BTreeMap<String, LevelFilter>,
}

impl Levels {
    fn of(&self, logger: &str) -> LevelFilter {
        // That crate logs each retry, hundreds a second in an outage. We log the outage once.
        let is_chatty = self.root == LevelFilter::INFO && logger.starts_with("object_store");
        let usual = if is_chatty { LevelFilter::WARN } else { self.root };
        around(logger).find_map(|logger| self.set.get(logger)).copied().unwrap_or(usual)
    }
}

/// Modules that are part of a program but not of its crate, each with its name within the program.
/// So `ottla_broker=debug` covers the whole broker, and both names select the module.
const PARTS: [(&str, &str); 5] = [
    ("ottla_cli", "ottla"),
    ("ottla_groups", "ottla_broker::groups"),
    ("ottla_metadata::config", "ottla_broker::config"),
    ("ottla_metadata", "ottla_broker::metadata"),
    ("ottla_storage", "ottla_broker::storage"),
];

/// The first module of each pair inherits its level from the second instead of from its parent,
/// because Kafka has one logger for the work of both.
const INHERITS: [(&str, &str); 2] = [
    ("ottla_broker::admin", "ottla_broker::controller"),
    ("ottla_broker::replication::unified_log", "ottla_broker::replication::partition"),
];

/// A module and its ancestors, innermost first.
fn around(logger: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(logger), |inner| {
        let listed = PARTS.iter().chain(&INHERITS).find(|(module, _)| module == inner);
        listed.map(|(_, outer)| *outer).or_else(|| inner.rsplit_once("::").map(|(outer, _)| outer))
    })
}

/// The module path of a logger that may be named as a part of its program, or by an alias.
pub fn module_of(logger: &str) -> String {
    let inside = |(part, name): &(&str, &str)| {
        Some(format!("{part}::{}", logger.strip_prefix(name)?.strip_prefix("::")?))
    };
    let module = PARTS.iter().find_map(inside).or_else(|| aliases::resolve(logger));
    module.unwrap_or_else(|| logger.to_owned())
}

impl FromStr for LogLevels {
    type Err = String;

    /// Parses a default level and levels of modules: `info`, `ottla_broker=debug,warn`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let targets: Targets = text.parse().map_err(|error| format!("{error}"))?;
        let root = targets.default_level().unwrap_or(LevelFilter::OFF);
        let set = targets.iter().map(|(module, level)| (module_of(module), level)).collect();
        let levels = RwLock::new(Levels { root, set });
        Ok(Self { shared: Arc::new(Shared { levels, known: Mutex::default() }) })
    }
}

impl LogLevels {
    /// The levels of this process; `None` unless [`start`](super::start) has set up its logging.
    pub fn of_this_process() -> Option<Self> {
        tracing::dispatcher::get_default(|dispatch| dispatch.downcast_ref::<Self>().cloned())
    }

    /// All known loggers with their effective levels.
    pub fn all(&self) -> BTreeMap<String, LevelFilter> {
        let levels = self.shared.levels.read().clone();
        let known = self.shared.known.lock().clone();
        let named = known.into_iter().chain(levels.set.keys().map(String::as_str));
        let loggers: BTreeSet<&str> = named.flat_map(around).collect();
        let mut all: BTreeMap<String, LevelFilter> =
            loggers.into_iter().map(|logger| (logger.to_owned(), levels.of(logger))).collect();
        all.insert(ROOT.to_owned(), levels.root);
        all
    }

    /// The effective level of a logger, also of one that is not known yet.
    pub fn of(&self, logger: &str) -> LevelFilter {
        self.shared.levels.read().of(logger)
    }

    /// Sets the level of a logger and of those below it that have none of their own.
    pub fn set(&self, logger: &str, level: LevelFilter) {
        self.change(|levels| match logger {
            ROOT => levels.root = level,
            module => _ = levels.set.insert(module.to_owned(), level),
        });
    }

    /// Lets a logger inherit its level again. The root keeps its level.
    pub fn unset(&self, logger: &str) {
        self.change(|levels| _ = levels.set.remove(logger));
    }

    fn change(&self, change: impl FnOnce(&mut Levels)) {
        change(&mut self.shared.levels.write());
        // `tracing` caches for each log statement whether it is enabled.
        tracing::callsite::rebuild_interest_cache();
    }

    fn is_enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= self.shared.levels.read().of(metadata.target())
    }
}

impl<S: Subscriber> Layer<S> for LogLevels {
    // There is no `max_level_hint`: statements above such a level are never registered, and their
    // modules would not become known.
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        self.shared.known.lock().insert(metadata.target());
        if self.is_enabled(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.is_enabled(metadata)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, Write};

    use tracing_subscriber::fmt;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Lines {
        fn take(&self) -> String {
            String::from_utf8(std::mem::take(&mut self.0.lock())).unwrap()
        }
    }

    #[test]
    fn the_level_of_the_broker_covers_its_crates() {
        let filter = "warn,ottla_broker=info,ottla_broker::storage::cleaner=trace,ottla_groups=off";
        let levels: LogLevels = filter.parse().unwrap();
        let of = |module| levels.shared.levels.read().of(module);
        assert_eq!(of("ottla_storage::recovery"), LevelFilter::INFO);
        assert_eq!(of("ottla_storage::cleaner::pass"), LevelFilter::TRACE);
        assert_eq!(of("ottla_groups::shard"), LevelFilter::OFF);
        assert_eq!(of("ottla_coordinator::tree"), LevelFilter::WARN);
    }

    #[test]
    fn retries_of_requests_to_the_bucket_are_logged_only_when_asked_for() {
        let of = |filter: &str| {
            let levels: LogLevels = filter.parse().unwrap();
            let levels = levels.shared.levels.read().clone();
            levels.of("object_store::client::retry")
        };
        assert_eq!(of("info"), LevelFilter::WARN);
        assert_eq!(of("info,object_store=info"), LevelFilter::INFO);
    }

    fn log() {
        tracing::debug!(target: "mill::wheel::axle", "turns");
        tracing::info!(target: "mill::door", "opens");
    }

    #[test]
    fn levels_change_while_the_program_runs() {
        let lines = Lines::default();
        let writer = lines.clone();
        let text = fmt::layer().without_time().with_ansi(false);
        let text = text.with_writer(move || writer.clone());
        let levels: LogLevels = "warn,mill::door=info".parse().unwrap();
        let subscriber = tracing_subscriber::registry().with(levels).with(text);
        tracing::subscriber::with_default(subscriber, || {
            let levels = LogLevels::of_this_process().unwrap();
            log();
            assert_eq!(lines.take(), " INFO mill::door: opens\n");
            let known = levels.all();
            assert!(known.contains_key("mill::wheel::axle"), "known although disabled: {known:?}");

            levels.set("mill::wheel", LevelFilter::TRACE);
            levels.unset("mill::door");
            log();
            assert_eq!(lines.take(), "DEBUG mill::wheel::axle: turns\n");
            let all = levels.all();
            let of = |logger: &str| all.get(logger).copied();
            assert_eq!(of("mill::wheel::axle"), Some(LevelFilter::TRACE));
            assert_eq!(of("mill"), Some(LevelFilter::WARN), "a parent module is a logger too");
            assert_eq!(of("mill::roof"), None);

            levels.set(ROOT, LevelFilter::INFO);
            levels.set("mill::wheel", LevelFilter::OFF);
            log();
            assert_eq!(lines.take(), " INFO mill::door: opens\n");
            assert_eq!(levels.all().get(ROOT), Some(&LevelFilter::INFO));
        });
    }

    #[test]
    fn a_level_applies_to_submodules_but_not_to_modules_with_the_same_prefix() {
        let levels: LogLevels = "error,mill=debug,mill::door=off".parse().unwrap();
        let levels = levels.shared.levels.read().clone();
        assert_eq!(levels.of("mill::wheel"), LevelFilter::DEBUG);
        assert_eq!(levels.of("mill::door::hinge"), LevelFilter::OFF);
        assert_eq!(levels.of("miller"), LevelFilter::ERROR);
    }
}
