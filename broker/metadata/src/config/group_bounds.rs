//! The limits of a group's own configs: the broker's bounds, such as
//! `group.share.max.session.timeout.ms`, and the relations between the values. A change that breaks
//! them is refused. Stored values are capped, since the bounds may have become narrower.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::keys::{self, Value};
use super::refusal::Refusal;
use super::{BrokerLayers, Overrides};

const KINDS: [&str; 3] = ["consumer", "share", "streams"];
const TAGS: &str = "streams.rack.aware.assignment.tags";

/// The least and the greatest value that the broker allows.
fn bounds(name: &str, layers: &BrokerLayers<'_>) -> [Option<i64>; 2] {
    ["min", "max"].map(|which| integer(layers.value(keys::group_bound(name, which)?)?))
}

fn integer(value: Value) -> Option<i64> {
    match value {
        Value::Integer(number) => Some(number),
        _ => None,
    }
}

fn own_number(group: &Overrides, name: &str) -> Option<i64> {
    integer(keys::group_key(name)?.parse(group.get(name)?).ok()?)
}

/// A group's configs with each number moved to the nearest one within the bounds. If that leaves no
/// time for a heartbeat within a session, the broker's values take the place of both.
pub(crate) fn capped(group: Arc<Overrides>, layers: &BrokerLayers<'_>) -> Arc<Overrides> {
    let mut capped = Arc::clone(&group);
    for name in group.keys() {
        let Some(value) = own_number(&group, name) else { continue };
        let [least, most] = bounds(name, layers);
        let nearest = value.max(least.unwrap_or(value)).min(most.unwrap_or(i64::MAX));
        if nearest != value {
            Arc::make_mut(&mut capped).insert(name.clone(), nearest.to_string());
        }
    }
    if group.is_empty() {
        return capped;
    }
    for kind in KINDS {
        if check_heartbeats(&capped, kind, layers).is_err() {
            let names = timing_keys(kind);
            Arc::make_mut(&mut capped).retain(|name, _| !names.contains(name));
        }
    }
    capped
}

fn timing_keys(kind: &str) -> [String; 2] {
    ["session.timeout.ms", "heartbeat.interval.ms"].map(|name| format!("{kind}.{name}"))
}

pub(super) fn check_group(group: &Overrides, layers: &BrokerLayers<'_>) -> Result<(), Refusal> {
    let values = group.iter().try_for_each(|(name, text)| check_value(name, text, layers));
    values
        .and_then(|()| KINDS.iter().try_for_each(|kind| check_heartbeats(group, kind, layers)))
        .map_err(Refusal::InvalidConfig)
}

fn check_value(name: &str, text: &str, layers: &BrokerLayers<'_>) -> Result<(), String> {
    let key =
        keys::group_key(name).ok_or_else(|| keys::unknown("group", name, keys::group_keys()))?;
    let value = match key.parse(text) {
        Ok(Value::Integer(value)) => value,
        Ok(Value::List(tags)) if name == TAGS && !text.trim().is_empty() => {
            let named: BTreeSet<_> = tags.iter().filter(|tag| !tag.is_empty()).collect();
            return match named.len() == text.split(',').count() {
                true => Ok(()),
                false => Err(format!("{TAGS} must not contain empty or duplicate tags: {text}")),
            };
        }
        Ok(_) => return Ok(()),
        Err(_) if name == "streams.assignor.name" => {
            return Err(format!(
                "{name} '{text}' is not a registered task assignor. Registered assignors are: \
                 [sticky]."
            ));
        }
        Err(message) => return Err(message),
    };
    let rule = match bounds(name, layers) {
        [Some(least), Some(most)] if !(least..=most).contains(&value) => {
            format!("in the range {least} to {most} inclusive.")
        }
        [Some(least), None] if value < least => format!("greater than or equal to {least}"),
        [None, Some(most)] if value > most => format!("less than or equal to {most}"),
        _ => return Ok(()),
    };
    Err(format!("{name} must be {rule}"))
}

/// Members whose session ends before their next heartbeat would be removed again and again.
fn check_heartbeats(
    group: &Overrides,
    kind: &str,
    layers: &BrokerLayers<'_>,
) -> Result<(), String> {
    let names = timing_keys(kind);
    let [session, heartbeat] = &names;
    let value = |name: &str| {
        let of_broker = || integer(layers.value(keys::broker_key(&format!("group.{name}"))?)?);
        own_number(group, name).or_else(of_broker)
    };
    match names.iter().any(|name| group.contains_key(name)) && value(session) <= value(heartbeat) {
        true => Err(format!("{session} must be greater than {heartbeat}")),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Overrides {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_cap_leaves_time_for_a_heartbeat() {
        let file = settings(&[
            ("group.consumer.min.session.timeout.ms", "6000"),
            ("group.consumer.session.timeout.ms", "8000"),
            ("group.consumer.max.session.timeout.ms", "10000"),
        ]);
        let none = Overrides::new();
        let group = settings(&[
            ("consumer.session.timeout.ms", "60000"),
            ("consumer.heartbeat.interval.ms", "15000"),
            ("share.heartbeat.interval.ms", "6000"),
        ]);
        let capped = capped(group.into(), &BrokerLayers { own: &none, all: &none, file: &file });
        assert_eq!(*capped, settings(&[("share.heartbeat.interval.ms", "6000")]));
    }

    /// Each bound with a value that is narrower than its default, and a value of the group's config
    /// that lies between the two.
    const BOUNDS: [(&str, i64, i64); 26] = [
        ("group.consumer.min.assignment.interval.ms", 500, 100),
        ("group.consumer.max.assignment.interval.ms", 2000, 3000),
        ("group.consumer.min.heartbeat.interval.ms", 7000, 6000),
        ("group.consumer.max.heartbeat.interval.ms", 8000, 14_000),
        ("group.consumer.min.session.timeout.ms", 50_000, 46_000),
        ("group.consumer.max.session.timeout.ms", 50_000, 55_000),
        ("group.share.min.assignment.interval.ms", 500, 100),
        ("group.share.max.assignment.interval.ms", 2000, 3000),
        ("group.share.min.heartbeat.interval.ms", 7000, 6000),
        ("group.share.max.heartbeat.interval.ms", 8000, 14_000),
        ("group.share.min.session.timeout.ms", 50_000, 46_000),
        ("group.share.max.session.timeout.ms", 50_000, 55_000),
        ("group.share.min.delivery.count.limit", 4, 3),
        ("group.share.max.delivery.count.limit", 6, 8),
        ("group.share.min.partition.max.record.locks", 500, 200),
        ("group.share.max.partition.max.record.locks", 2500, 3000),
        ("group.share.min.record.lock.duration.ms", 25_000, 20_000),
        ("group.share.max.record.lock.duration.ms", 40_000, 50_000),
        ("group.streams.min.assignment.interval.ms", 500, 100),
        ("group.streams.max.assignment.interval.ms", 2000, 3000),
        ("group.streams.min.heartbeat.interval.ms", 7000, 6000),
        ("group.streams.max.heartbeat.interval.ms", 8000, 14_000),
        ("group.streams.min.session.timeout.ms", 50_000, 46_000),
        ("group.streams.max.session.timeout.ms", 50_000, 55_000),
        ("group.streams.max.standby.replicas", 1, 2),
        ("group.streams.min.task.offset.interval.ms", 30_000, 20_000),
    ];

    #[test]
    fn each_bound_refuses_new_values_and_caps_stored_ones() {
        let none = Overrides::new();
        for (bound, limit, value) in BOUNDS {
            let is_bounded = |name: &&str| {
                let keys = ["min", "max"].map(|which| keys::group_bound(name, which));
                keys.into_iter().flatten().any(|key| key.name == bound)
            };
            let name = keys::group_keys().map(|key| key.name).find(is_bounded).unwrap();
            let group = settings(&[(name, &value.to_string())]);
            let file = settings(&[(bound, &limit.to_string())]);
            let usual = BrokerLayers { own: &none, all: &none, file: &none };
            assert_eq!(check_group(&group, &usual), Ok(()), "{bound}");
            let narrow = BrokerLayers { file: &file, ..usual };
            assert!(check_group(&group, &narrow).is_err(), "{bound}");
            assert_eq!(capped(Arc::new(group), &narrow)[name], limit.to_string(), "{bound}");
        }
    }

    #[test]
    fn values_that_cannot_work_are_refused() {
        let (none, file) =
            (Overrides::new(), settings(&[("group.share.max.heartbeat.interval.ms", "90000")]));
        let layers = BrokerLayers { own: &none, all: &none, file: &file };
        for (name, text, why) in [
            ("share.heartbeat.interval.ms", "45000", "share.session.timeout.ms must be greater"),
            (TAGS, "zone,,rack", "empty or duplicate"),
            (TAGS, "zone, zone", "empty or duplicate"),
            ("streams.assignor.name", "fair", "'fair' is not a registered task assignor"),
        ] {
            let refusal = check_group(&settings(&[(name, text)]), &layers).unwrap_err();
            assert!(refusal.message().contains(why), "{refusal:?}");
        }
        for tags in ["", "zone,rack"] {
            assert_eq!(check_group(&settings(&[(TAGS, tags)]), &layers), Ok(()));
        }
    }
}
