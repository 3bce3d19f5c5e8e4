//! Translates session timeouts, the lifetime of containers, and the limits for clients.

use super::translation::Translation;
use crate::limits::{NODE_DATA_SIZE_CEILING, ZOOKEEPER_MESSAGE_SIZES};

/// ZooKeeper's default for the number of connections from one address.
const CONNECTIONS_PER_IP_MAX: u32 = 60;

/// ZooKeeper's default for `tickTime`, in milliseconds.
const TICK_MS: u32 = 3_000;

/// Our value where ZooKeeper's setting means unlimited.
const UNLIMITED: &str = "1000000";

impl Translation {
    pub(crate) fn limits(&mut self) {
        let tick_ms = self.number("tickTime", TICK_MS, 1..=1_000_000);
        for (key, ticks, ours) in [
            ("minSessionTimeout", 2, "session.timeout.min.ms"),
            ("maxSessionTimeout", 20, "session.timeout.max.ms"),
        ] {
            let timeout_ms = self.number::<i64>(key, -1, -1..=86_400_000);
            let by_ticks = i64::from(tick_ms) * ticks;
            let timeout_ms = if timeout_ms < 0 { by_ticks } else { timeout_ms };
            let key = if self.given.get(key).is_some() { key } else { "tickTime" };
            self.set(key, ours, timeout_ms.to_string());
        }
        let per_address = CONNECTIONS_PER_IP_MAX.to_string();
        self.set("maxClientCnxns", "connections.per.ip.max", per_address);
        let connections = |text: &str| if text == "0" { UNLIMITED } else { text }.to_owned();
        self.take("maxClientCnxns", "connections.per.ip.max", connections);
        self.take("maxCnxns", "connections.max", connections);
        for (key, ours) in [
            ("znode.container.checkIntervalMs", "idle.check.interval.ms"),
            ("znode.container.maxPerMinute", "idle.removals.per.minute.max"),
            ("znode.container.maxNeverUsedIntervalMs", "container.unused.max.ms"),
        ] {
            self.take(key, ours, str::to_owned);
        }
        self.message_size();
    }

    /// `jute.maxbuffer`: the maximum size of a request, and therefore of a node's data.
    fn message_size(&mut self) {
        const KEY: &str = "jute.maxbuffer";
        let asked = self.given.read(KEY, None, |text| {
            let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
            let number = digits.map(|digits| usize::from_str_radix(digits, 16));
            number.unwrap_or_else(|| text.parse()).map(Some).map_err(|_| "expected a number".into())
        });
        let Some(asked) = self.mistakes.or_default(asked) else { return };
        let (least, most) = (*ZOOKEEPER_MESSAGE_SIZES.start(), *ZOOKEEPER_MESSAGE_SIZES.end());
        let size_max = asked.clamp(least, most);
        self.take(KEY, "zookeeper.message.size.max", |_| size_max.to_string());
        if asked != size_max || size_max > NODE_DATA_SIZE_CEILING {
            self.warnings.push(format!(
                "{KEY}={asked}: a request may have {size_max} bytes, and a node at most \
                 {NODE_DATA_SIZE_CEILING} bytes of data"
            ));
        }
    }
}
