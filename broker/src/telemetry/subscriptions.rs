//! The telemetry subscriptions that administrators define as configs of the resource type
//! CLIENT_METRICS.

use std::borrow::Cow;

use ottla_common::cluster_tree::ConfigKind;
use ottla_metadata::config::client_metrics::{
    MATCH, METRICS, PUSH_INTERVAL_MS, interval_ms, items,
};
use ottla_metadata::config::{Overrides, client_metrics};
use ottla_metadata::image::MetadataImage;
use ottla_metadata::limits::{TELEMETRY_PREFIXES_MAX, TELEMETRY_REGEX_SIZE_MAX};
use regex::{Regex, RegexBuilder};

/// Selects all metrics.
const ALL_METRICS: &str = "*";

#[derive(Clone, Debug)]
struct MetricsSubscription {
    /// Prefixes of metric names.
    metrics: Vec<String>,
    interval_ms: i32,
    /// Client attributes and the patterns that they have to match, all of them.
    patterns: Vec<(String, Regex)>,
}

/// The metrics that one client has to push.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestedMetrics {
    /// Prefixes of metric names; [`ALL_METRICS`] alone for all, empty for none.
    pub metrics: Vec<String>,
    /// The time between two pushes.
    pub interval_ms: i32,
}

#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// The name and znode version of each config that `all` was built from, to detect changes.
    read: Vec<(String, i32)>,
    all: Vec<MetricsSubscription>,
    version: u64,
}

impl Subscriptions {
    /// Reads the subscriptions from a snapshot of the cluster metadata, unless they are unchanged.
    pub(crate) fn refresh(&mut self, image: &MetadataImage) {
        let first = (ConfigKind::ClientMetrics, String::new());
        let configs = image.other_configs.range(first..);
        let configs = configs.take_while(|((kind, _), _)| *kind == ConfigKind::ClientMetrics);
        let mut known = self.read.iter();
        let is_same = configs.clone().all(|((_, name), config)| {
            let known = known.next();
            known.is_some_and(|known| known.0 == *name && known.1 == config.node_version)
        });
        if is_same && known.next().is_none() {
            return;
        }
        let named = configs.clone().map(|((_, name), config)| (name.clone(), config.node_version));
        self.read = named.collect();
        self.all = configs
            .filter(|(_, config)| !config.value.is_empty())
            .filter_map(|(_, config)| MetricsSubscription::of(&config.value))
            .collect();
        self.version += 1;
    }

    /// Grows with each change.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Combines all subscriptions that match a client. `attribute` returns the client's attributes.
    pub(crate) fn wanted<'a>(
        &self,
        attribute: &dyn Fn(&str) -> Option<Cow<'a, str>>,
    ) -> RequestedMetrics {
        let mut wanted = RequestedMetrics { metrics: Vec::new(), interval_ms: PUSH_INTERVAL_MS };
        for subscription in self.all.iter().filter(|each| each.matches(attribute)) {
            wanted.interval_ms = wanted.interval_ms.min(subscription.interval_ms);
            for prefix in &subscription.metrics {
                let has_room = wanted.metrics.len() < TELEMETRY_PREFIXES_MAX;
                if has_room && !wanted.metrics.contains(prefix) {
                    wanted.metrics.push(prefix.clone());
                }
            }
        }
        if wanted.metrics.iter().any(|prefix| prefix == ALL_METRICS) {
            wanted.metrics = vec![ALL_METRICS.to_owned()];
        }
        wanted
    }
}

impl MetricsSubscription {
    /// Returns `None` for an invalid config, which must have been written without the checks.
    fn of(config: &Overrides) -> Option<Self> {
        let list = |key: &str| config.get(key).map(|text| items(text)).unwrap_or_default();
        let patterns = list(MATCH).into_iter().map(|item| {
            let (name, pattern) = client_metrics::parse_match(item)?;
            Some((name.to_owned(), compile(pattern).ok()?))
        });
        let metrics = list(METRICS).into_iter().map(str::to_owned);
        Some(Self {
            metrics: metrics.filter(|prefix| !prefix.is_empty()).collect(),
            interval_ms: interval_ms(config),
            patterns: patterns.collect::<Option<_>>()?,
        })
    }

    fn matches<'a>(&self, attribute: &dyn Fn(&str) -> Option<Cow<'a, str>>) -> bool {
        let has = |(name, regex): &(String, Regex)| {
            attribute(name).is_some_and(|value| regex.is_match(&value))
        };
        self.patterns.iter().all(has)
    }
}

/// Compiles a pattern that has to match the whole text.
fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    let size = TELEMETRY_REGEX_SIZE_MAX;
    let whole = format!("^(?:{pattern})$");
    RegexBuilder::new(&whole).size_limit(size).dfa_size_limit(size).build()
}
