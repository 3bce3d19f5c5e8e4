//! The addresses at which a client looks for a member: the configured ones, and those that the
//! ensemble lists for its members.

use std::net::IpAddr;

#[derive(Debug)]
pub(super) struct Addresses {
    configured: Vec<String>,
    members: Vec<String>,
    /// The members that one named when it refused a session. It may be behind, so they come last.
    hinted: Vec<String>,
    last_connected: Option<String>,
    /// Whether this client has ever used an address that the ensemble lists. Behind a proxy or NAT
    /// it has not, and each attempt at a listed address may cost a timeout.
    reaches_members: bool,
}

impl Addresses {
    pub(super) fn new(configured: Vec<String>) -> Self {
        Self {
            configured,
            members: Vec::new(),
            hinted: Vec::new(),
            last_connected: None,
            reaches_members: false,
        }
    }

    pub(super) fn set_members(&mut self, members: Vec<String>) {
        self.members = members;
        self.compare();
    }

    pub(super) fn set_hinted(&mut self, hinted: Vec<String>) {
        self.hinted = hinted;
    }

    pub(super) fn connected(&mut self, address: &str) {
        self.hinted.clear();
        self.last_connected = Some(address.to_owned());
        self.compare();
    }

    fn compare(&mut self) {
        let mut used = self.configured.iter().chain(&self.last_connected);
        self.reaches_members |= used.any(|address| self.members.contains(address));
    }

    /// All addresses, the likely ones first. `turn` rotates those.
    pub(super) fn in_order(&self, turn: usize) -> Vec<String> {
        let (likely, others) = match self.reaches_members && !self.members.is_empty() {
            true => (&self.members, &self.configured),
            false => (&self.configured, &self.members),
        };
        let mut order = likely.clone();
        order.rotate_left(turn % likely.len().max(1));
        order.extend(others.iter().filter(|address| !likely.contains(address)).cloned());
        // Only for a client that follows the members at all.
        for address in self.hinted.iter().filter(|_| !self.members.is_empty()) {
            if !order.contains(address) {
                order.push(address.clone());
            }
        }
        order
    }
}

/// The members' client addresses in the text of `/zookeeper/config`, whose lines read
/// `server.ID=HOST:PORT:PORT:ROLE;HOST:PORT`. Leaves out members that list none.
pub fn member_addresses(config: &str) -> Vec<String> {
    config.lines().filter_map(member_address).collect()
}

fn member_address(line: &str) -> Option<String> {
    let (peer, client) = line.strip_prefix("server.")?.split_once('=')?.1.split_once(';')?;
    let peer_host = peer.rsplitn(4, ':').nth(3)?;
    let (host, port) = client.rsplit_once(':')?;
    let ip = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let is_local = |host: &str| host == "localhost" || ip(host).is_some_and(|ip| ip.is_loopback());
    let is_wildcard = host.is_empty() || ip(host).is_some_and(|ip| ip.is_unspecified());
    let host = if is_wildcard { peer_host } else { host };
    // On this machine, another machine's loopback address may belong to another ensemble.
    let is_usable = !host.is_empty() && (is_local(peer_host) || !is_local(host));
    is_usable.then(|| format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(addresses: &str) -> Vec<String> {
        addresses.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn members_come_before_configured_addresses_that_have_left() {
        let mut addresses = Addresses::new(list("a b"));
        addresses.set_members(list("b c"));
        addresses.set_members(list("c d"));
        assert_eq!(addresses.in_order(0), list("c d a b"));
        assert_eq!(addresses.in_order(1), list("d c a b"));
    }

    #[test]
    fn configured_addresses_come_first_until_a_listed_one_has_worked() {
        let mut addresses = Addresses::new(list("proxy"));
        addresses.set_members(list("a b"));
        addresses.connected("proxy");
        assert_eq!(addresses.in_order(1), list("proxy a b"));
        addresses.connected("b");
        assert_eq!(addresses.in_order(0), list("a b proxy"));
    }

    #[test]
    fn only_addresses_that_lead_to_the_member_are_taken_from_the_config() {
        let config = "server.1=a:2888:3888:participant;one:2181\n\
            server.2=[fd00::2]:2888:3888:observer;0.0.0.0:2182\n\
            server.3=c:2888:3888:participant\n\
            server.4=d:2888:3888:participant;127.0.0.1:2181\n\
            server.5=127.0.0.1:2888:3888:participant;127.0.0.1:2185\n\
            server.6=:0:0:participant;0.0.0.0:2181\nversion=1f";
        assert_eq!(member_addresses(config), list("one:2181 [fd00::2]:2182 127.0.0.1:2185"));
    }
}
