//! Translates the ensemble's members: their `server.N` lines, this member's `myid`, and the address
//! on which it listens for the others.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_common::config::ConfigError;
use ottla_common::text::read_text;
use ottla_common::types::MemberId;

use super::ServerLine;
use super::translation::Translation;
use crate::config::members::{MEMBER_IDS, is_loopback};

type Lines = BTreeMap<MemberId, ServerLine>;

impl Translation {
    /// Translates the members. Returns this member's own line.
    pub(crate) fn ensemble(&mut self, data_dir: &Path) -> Option<ServerLine> {
        let lines = self.server_lines();
        let member_id = self.member_id(data_dir, &lines);
        self.set("dataDir", "id", member_id.to_string());
        let own = lines.get(&member_id).cloned();
        let own_key = format!("server.{member_id}");
        if lines.len() > 1 || (lines.len() == 1 && self.can_grow(own.as_ref())) {
            let members: Vec<String> =
                lines.iter().map(|(id, line)| format!("{id}={line}")).collect();
            self.set(&own_key, "members", members.join(","));
            let on_all = self.given.boolean("quorumListenOnAllIPs", false);
            if self.mistakes.or_default(on_all)
                && let Some((_, port)) =
                    own.as_ref().and_then(|own| own.peer_address.rsplit_once(':'))
            {
                self.set("quorumListenOnAllIPs", "peer.listen", format!(":{port}"));
            }
        }
        own
    }

    /// Whether a single member opens its peer port, so that `reconfig` can add others. Unless
    /// `peer.key` is set or waived (`peer.auth=none`), this is safe only on a loopback address.
    fn can_grow(&mut self, own: Option<&ServerLine>) -> bool {
        let is_standalone = self.given.boolean("standaloneEnabled", true);
        if self.mistakes.or(is_standalone, true) {
            return false;
        }
        let is_auth_decided =
            ["ottla.peer.key", "ottla.peer.auth"].iter().any(|key| self.given.get(key).is_some());
        let can_grow = is_auth_decided || own.is_some_and(|own| is_loopback(&own.peer_address));
        if !can_grow {
            self.warnings.push(
                "standaloneEnabled=false has no effect, and reconfig cannot add members, until \
                 ottla.peer.key is set, the secret by which members authenticate each other"
                    .to_owned(),
            );
        }
        can_grow
    }

    /// Parses all `server.N` lines. Those with errors are left out.
    fn server_lines(&mut self) -> Lines {
        let mut lines = Lines::new();
        let keys: Vec<String> = self.given.iter().map(|(key, _)| key.to_owned()).collect();
        for key in keys {
            let Some(number) = key.strip_prefix("server.") else { continue };
            // Kerberos settings that share the prefix.
            if matches!(number, "principal" | "realm") {
                continue;
            }
            let id = number.parse().ok().filter(|id| MEMBER_IDS.contains(id));
            let line = self.given.read(&key, None, |text| ServerLine::parse(text).map(Some));
            let line = self.mistakes.or_default(line);
            match (id, line) {
                (Some(id), Some(line)) => {
                    lines.insert(MemberId(id), line);
                }
                (Some(_), None) => {}
                (None, _) => {
                    let reason = format!("{key}: expected a number from 0 up after the dot");
                    self.malformed(&key, reason);
                }
            }
        }
        lines
    }

    /// This member's ID, from `myid`. A standalone member does not need that file.
    fn member_id(&mut self, data_dir: &Path, lines: &Lines) -> MemberId {
        let first = lines.keys().next().copied().unwrap_or(MemberId(1));
        if data_dir.as_os_str().is_empty() {
            return first;
        }
        let path = data_dir.join("myid");
        let reason = match read_text(&path) {
            Ok(text) => match text.trim().parse().map(MemberId) {
                Ok(id) if lines.is_empty() || lines.contains_key(&id) => return id,
                Ok(id) => format!("there is no server.{id} in the configuration"),
                Err(_) => format!("expected this member's number, not {:?}", text.trim()),
            },
            Err(_) if lines.len() <= 1 => return first,
            Err(error) => format!("expected a file with this member's number: {error}"),
        };
        let place = path.display().to_string();
        self.mistakes.add(ConfigError::Malformed { place, reason });
        first
    }
}
