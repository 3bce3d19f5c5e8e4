//! Validates the topic configs of tiered storage (KIP-405, KIP-950), with Kafka's messages.

use crate::config::refusal::Refusal;
use crate::config::topic::TopicConfig;
use crate::config::{BrokerLayers, Overrides};

fn is_set(topic: &Overrides, name: &str) -> bool {
    topic.get(name).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

pub fn is_tiered(topic: &Overrides) -> bool {
    is_set(topic, "remote.storage.enable")
}

/// All values of `topic` must be valid by themselves.
pub(super) fn check(topic: &Overrides, layers: &BrokerLayers<'_>) -> Result<(), Refusal> {
    if !is_tiered(topic) {
        return Ok(());
    }
    let refuse = |message: String| Err(Refusal::InvalidConfig(message));
    if layers.file.get("bucket.url").is_none_or(|url| url.trim().is_empty()) {
        return refuse(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured \
             with remote log storage. Set bucket.url on all brokers."
                .to_owned(),
        );
    }
    let config = TopicConfig::effective(topic, layers);
    if config.cleanup_compact {
        return refuse(
            "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy \
             being an empty list."
                .to_owned(),
        );
    }
    let tiering = config.tiering;
    for (unit, local, total) in [
        ("bytes", tiering.local_retention_bytes, config.retention_bytes),
        ("ms", tiering.local_retention_ms, config.retention_ms),
    ] {
        let invalid = format!("Invalid value {local} for configuration local.retention.{unit}");
        if total >= 0 && local == -1 {
            return refuse(format!(
                "{invalid}: Value must not be -1 as retention.{unit} value is set as {total}."
            ));
        }
        if total >= 0 && local > total {
            return refuse(format!(
                "{invalid}: Value must not be more than retention.{unit} property value: {total}"
            ));
        }
        if tiering.is_copy_disabled && local != total {
            return refuse(format!(
                "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and \
                 `retention.{unit}` must be set to the identical value because there will be no \
                 more logs copied to the remote storage."
            ));
        }
    }
    Ok(())
}

/// Tiering is switched off only with a word on what becomes of the records in the bucket.
pub fn check_tiering_change(current: &Overrides, next: &Overrides) -> Result<(), Refusal> {
    if !is_tiered(current) || is_tiered(next) {
        return Ok(());
    }
    let deletes = is_set(next, "remote.log.delete.on.disable");
    let message = match (deletes, is_set(next, "remote.log.download.on.disable")) {
        (true, false) | (false, true) => return Ok(()),
        (true, true) => {
            "Set only one of remote.log.delete.on.disable and remote.log.download.on.disable."
        }
        (false, false) => {
            "It is invalid to disable remote storage without deleting remote data. If you want to \
             keep the remote data and turn to read only, please set \
             `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable \
             remote storage and delete all remote data, please set \
             `remote.storage.enable=false,remote.log.delete.on.disable=true`. To download it to \
             the brokers instead, set \
             `remote.storage.enable=false,remote.log.download.on.disable=true`."
        }
    };
    Err(Refusal::InvalidConfig(message.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overrides(text: &str) -> Overrides {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn a_tiered_topic_needs_a_bucket_and_a_local_retention_within_the_total() {
        let (none, file) = (Overrides::new(), overrides("bucket.url=/bucket"));
        let is_valid = |file: &Overrides, text: &str| {
            let topic = overrides(&format!("remote.storage.enable=true {text}"));
            check(&topic, &BrokerLayers { own: &none, all: &none, file }).is_ok()
        };
        assert!(!is_valid(&none, ""));
        for valid in ["", "local.retention.ms=5", "retention.ms=-1 local.retention.ms=-1"] {
            assert!(is_valid(&file, valid), "{valid}");
        }
        for invalid in [
            "cleanup.policy=compact,delete",
            "local.retention.ms=-1",
            "retention.bytes=5 local.retention.bytes=6",
            "remote.log.copy.disable=true local.retention.ms=5",
            "remote.log.copy.disable=true local.retention.bytes=5",
        ] {
            assert!(!is_valid(&file, invalid), "{invalid}");
        }
    }

    #[test]
    fn switching_off_needs_exactly_one_fate_for_the_records() {
        let on = overrides("remote.storage.enable=TRUE");
        let (delete, download) =
            ("remote.log.delete.on.disable=true", "remote.log.download.on.disable=true");
        let is_valid = |text: &str| check_tiering_change(&on, &overrides(text)).is_ok();
        assert!(is_valid(delete) && is_valid(download));
        assert!(!is_valid("") && !is_valid(&format!("{delete} {download}")));
    }
}
