//! Finds the Kafka Connect worker for a command: by `--connect`, a variable or the client
//! properties. It follows the rule of `context`: the first source with any address chooses the
//! cluster.

use clap::Args;
use ottla_common::tls::properties::SslProperties;
use ottla_operations::connect::ConnectClient;
use ottla_operations::registry::Login;

use crate::context::{AddressSources, Context};
use crate::output::misuse;
use crate::properties::CONNECT_PREFIX;

const VARIABLE: &str = "OTTLA_CONNECT_URL";

#[derive(Args, Clone, Debug)]
pub struct WorkerArguments {
    /// Workers of one Kafka Connect cluster: URL,URL… [default: $OTTLA_CONNECT_URL, or connect.url
    /// in the client properties]
    #[arg(long, global = true, value_name = "URLS")]
    pub connect: Option<String>,
}

pub struct NamedWorker {
    pub client: ConnectClient,
    /// The flag, the variable, or the line of a file.
    pub place: String,
    /// Whether another source has chosen the cluster. The worker may then be that of another one.
    pub is_borrowed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UrlSource {
    Flag,
    Variable,
    File,
}

/// The source of the worker's URL, and whether an earlier one has chosen the cluster.
fn choose(others: AddressSources, with_url: &[UrlSource]) -> Option<(UrlSource, bool)> {
    let mut order = [
        (UrlSource::Flag, others.has_flags),
        (UrlSource::Variable, others.has_variables),
        (UrlSource::File, others.has_file),
    ];
    if others.is_file_named {
        order.swap(1, 2);
    }
    let mut is_borrowed = false;
    for (source, has_others) in order {
        if with_url.contains(&source) {
            return Some((source, is_borrowed));
        }
        // A file that names a cluster is never filled up.
        if has_others && source == UrlSource::File {
            break;
        }
        is_borrowed |= has_others;
    }
    None
}

impl WorkerArguments {
    /// `None` if none is named for the chosen cluster. Does not connect.
    pub fn find(&self, context: &Context) -> anyhow::Result<Option<NamedWorker>> {
        let properties = &context.properties;
        properties.warn_of_unused_for_connect();
        let key = |name: &str| format!("{CONNECT_PREFIX}{name}");
        let setting = |name: &str| properties.get(&key(name)).filter(|it| !it.trim().is_empty());
        let url = |source: UrlSource| match source {
            UrlSource::Flag => self.connect.clone(),
            UrlSource::Variable => std::env::var(VARIABLE).ok().filter(|it| !it.is_empty()),
            UrlSource::File => setting("url"),
        };
        let mut with_url = vec![UrlSource::Flag, UrlSource::Variable, UrlSource::File];
        with_url.retain(|source| url(*source).is_some());
        let Some((source, is_borrowed)) = choose(context.sources, &with_url) else {
            return Ok(None);
        };
        let place = match source {
            UrlSource::Flag => "--connect".to_owned(),
            UrlSource::Variable => format!("${VARIABLE}"),
            UrlSource::File => properties.place(&key("url")).unwrap_or_default(),
        };
        let (basic, bearer) = ("basic.auth.user.info", "bearer.auth.token");
        let refused = |reason: String| {
            let place = properties.place(&key(basic)).unwrap_or_default();
            Err(misuse(format!("{place}: {}: {reason}", key(basic))))
        };
        let login = match (setting(basic), setting(bearer)) {
            (Some(_), Some(_)) => return refused(format!("set it or {}, not both", key(bearer))),
            (Some(it), _) if !it.contains(':') => return refused("expected USER:PASSWORD".into()),
            (Some(user_info), None) => Login::basic(&user_info),
            (None, token) => token.map_or(Login::None, Login::Bearer),
        };
        // The stores for the brokers apply unless the workers have their own.
        let has_own = properties.pairs().iter().any(|(own, _)| own.starts_with(&key("ssl.")));
        let prefix = if has_own { CONNECT_PREFIX } else { "" };
        let tls =
            SslProperties(&|key| properties.get(&format!("{prefix}{key}"))).connector_options()?;
        let urls = url(source).unwrap_or_default();
        let client = ConnectClient::new(&urls, &login, tls)
            .map_err(|error| misuse(format!("{place}: {error}")))?;
        Ok(Some(NamedWorker { client, place, is_borrowed }))
    }

    pub fn require(&self, context: &Context) -> anyhow::Result<NamedWorker> {
        self.find(context)?.ok_or_else(|| {
            misuse(match std::env::var_os(VARIABLE).is_some_and(|it| !it.is_empty()) {
                true => format!(
                    "the profile or the client properties choose the cluster, so ${VARIABLE} does \
                     not apply; add connect.url=… there, or use --connect"
                ),
                false => format!(
                    "name a Connect worker with --connect http://HOST:8083, ${VARIABLE}, or \
                     connect.url in a profile"
                ),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::UrlSource::{File, Flag, Variable};
    use super::*;

    #[test]
    fn the_first_source_with_an_address_chooses_the_worker() {
        let none = AddressSources::default();
        let profile = AddressSources { has_file: true, is_file_named: true, ..none };
        assert_eq!(choose(profile, &[Flag, Variable, File]), Some((Flag, false)));
        assert_eq!(choose(profile, &[Variable, File]), Some((File, false)));
        assert_eq!(choose(profile, &[Variable]), None);
        let usual = AddressSources { has_file: true, ..none };
        assert_eq!(choose(usual, &[Variable, File]), Some((Variable, false)));
        let variables = AddressSources { has_variables: true, ..usual };
        assert_eq!(choose(variables, &[File]), Some((File, true)));
        let flags = AddressSources { has_flags: true, ..none };
        assert_eq!(choose(flags, &[Variable]), Some((Variable, true)));
    }
}
