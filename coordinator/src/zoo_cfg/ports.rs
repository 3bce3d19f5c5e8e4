//! Translates the client ports, TLS stores and Prometheus address in a ZooKeeper `zoo.cfg` into the
//! coordinator's options, so that an existing file can start a coordinator.
//!
//! `self.given` holds ZooKeeper's settings. `set` and `take` name ZooKeeper's key first and our
//! option second; `take` does nothing if the key is not set. `malformed` and `missing` record an
//! error and continue, so that all errors are reported together.
//!
//! A port without an address listens on localhost only, where ZooKeeper listens on all addresses.

use ottla_common::net::host_port;
use ottla_common::text::read_text;

use super::ServerLine;
use super::translation::Translation;

/// ZooKeeper's default port for Prometheus.
const METRICS_PORT: u16 = 7_000;

impl Translation {
    /// Translates the client ports. `own` is this member's own `server.N` line.
    pub(crate) fn client_ports(&mut self, own: Option<&ServerLine>) {
        let (own_host, own_port) = match own.and_then(|own| own.client.clone()) {
            Some((host, port)) => (host, Some(port)),
            None => (None, None),
        };
        let plain = self.number("clientPort", own_port.unwrap_or(0), 0..=65_535);
        if self.given.get("clientPort").is_some() && own_port.is_some_and(|port| port != plain) {
            let reason = "clientPort differs from the client port in this member's own line";
            self.malformed("clientPort", reason.to_owned());
        }
        let secure = self.number::<u16>("secureClientPort", 0, 0..=65_535);
        if plain == 0 && secure == 0 {
            self.missing("clientPort");
        }
        // The settings to name in the warning about ports that listen on localhost only.
        let mut local = Vec::new();
        for (port, key, ours, host) in [
            (plain, "clientPort", "listen", own_host),
            (secure, "secureClientPort", "tls.listen", None),
        ] {
            let address = format!("{key}Address");
            let given = self.given.get(&address).map(|setting| setting.value.clone());
            let host = given.filter(|host| !host.is_empty()).or(host);
            if port == 0 {
                continue;
            }
            if host.is_none() {
                local.push(format!("{address} for clients on port {port}"));
            }
            self.set(key, ours, host_port(host.as_deref().unwrap_or("127.0.0.1"), port));
        }
        // An empty address turns the plain port off.
        if plain == 0 {
            self.set("secureClientPort", "listen", String::new());
        }
        if secure != 0 {
            self.tls();
        }
        if self.monitoring_is_local() {
            local.push("metricsProvider.httpHost for monitoring".to_owned());
        }
        if !local.is_empty() {
            self.warnings.push(format!(
                "only this machine is served: set {}, to 0.0.0.0 for all addresses",
                local.join(", ")
            ));
        }
    }

    /// Translates the TLS settings of `secureClientPort`. Checks for missing stores here, so that
    /// the errors name ZooKeeper's keys.
    fn tls(&mut self) {
        if self.given.get("ssl.keyStore.location").is_none() {
            self.malformed(
                "secureClientPort",
                "secureClientPort needs ssl.keyStore.location".into(),
            );
            // Set, so that the same error is not reported again under our name for it.
            self.set("secureClientPort", "tls.key.store", String::new());
        }
        // Client certificates, required by default, are verified against the trust store.
        let asks_clients = !self.given.text("ssl.clientAuth", "need").eq_ignore_ascii_case("none");
        if asks_clients && self.given.get("ssl.trustStore.location").is_none() {
            let reason = "secureClientPort needs ssl.trustStore.location, or ssl.clientAuth=none";
            self.malformed("secureClientPort", reason.to_owned());
            self.set("secureClientPort", "tls.trust.store", String::new());
        }
        self.take("ssl.clientAuth", "tls.client.auth", str::to_owned);
        self.stores("ssl", "tls");
    }

    /// Translates the stores for connections between members.
    pub(crate) fn quorum_tls(&mut self) {
        if self.given.boolean("sslQuorum", false).is_ok_and(|is_set| is_set) {
            self.stores("ssl.quorum", "peer.tls");
        }
    }

    /// Translates the key store and the trust store whose keys have these prefixes.
    fn stores(&mut self, their_prefix: &str, our_prefix: &str) {
        for (theirs, ours) in [("keyStore", "key.store"), ("trustStore", "trust.store")] {
            let store = format!("{their_prefix}.{theirs}");
            let ours = &format!("{our_prefix}.{ours}");
            self.take(&format!("{store}.location"), ours, str::to_owned);
            self.take(&format!("{store}.type"), &format!("{ours}.type"), str::to_owned);
            let option = format!("{ours}.password");
            self.take(&format!("{store}.password"), &option, str::to_owned);
            let key = format!("{store}.passwordPath");
            let Some(path) = self.given.get(&key).map(|setting| setting.value.clone()) else {
                continue;
            };
            match read_text(&path) {
                Ok(password) => {
                    let password = password.trim_end_matches(['\r', '\n']).to_owned();
                    self.take(&key, &option, |_| password);
                }
                Err(error) => self.malformed(&key, format!("{key}: read {path}: {error}")),
            }
        }
    }

    fn is_monitored(&self) -> bool {
        let class = self.given.text("metricsProvider.className", "");
        class.ends_with(".PrometheusMetricsProvider")
    }

    fn monitoring_is_local(&self) -> bool {
        self.is_monitored() && self.given.get("metricsProvider.httpHost").is_none()
    }

    /// Translates the address for monitoring, if ZooKeeper's Prometheus provider is enabled.
    pub(crate) fn monitoring(&mut self) {
        if self.is_monitored() {
            let host = self.given.text("metricsProvider.httpHost", "127.0.0.1");
            let port = self.number("metricsProvider.httpPort", METRICS_PORT, 1..=65_535);
            let address = host_port(&host, port);
            self.set("metricsProvider.httpPort", "http.listen", address);
        }
    }
}
