//! Hides secrets in the configs of connectors, and wherever a worker repeats them. Plugins name
//! their keys as they like, so a value is shown only if its key is known to be harmless. Pure.

mod scrub;
#[cfg(test)]
mod tests;

use super::Config;
pub(super) use scrub::Secrets;

/// Stands for what is not shown. Kafka uses the same word.
pub const HIDDEN: &str = "[hidden]";

/// A key that contains one of these is secret, however it ends.
const SECRET_WORDS: &str = "pass pwd secret token credential jaas auth private signature masked";

/// The last words of keys whose values are shown.
const HARMLESS_WORDS: &str = "acks alias blacklist boundary bucket bytes class collection column \
    columns compatibility converter count database dataset db dbname dialect dir enable enabled \
    encoding exclude extractor factor field fields file format groups host hostname hosts include \
    index interval keyspace level list locale location max mechanism method min mode ms name \
    names namespace partitions pattern policy port predicate predicates prefix project protocol \
    records regex region reload renames replacement reset retries rows schema seconds separator \
    servers size sslmode strategy support table tables time timeout timezone tolerance topic \
    topics transforms type types user username version whitelist";

/// Keys with these are harmless, although their last word is not: an ID may be half of a login.
const HARMLESS_PARTS: [&str; 6] =
    ["group.id", "client.id", "server.id", "behavior.on.", "numeric.mapping", "topic2table.map"];

/// The last words of keys whose values are shown as far as they name a server.
const ADDRESS_WORDS: &str = "address addresses endpoint endpoints uri uris url urls";

/// A longer number may be a PIN.
const HARMLESS_DIGITS_MAX: usize = 3;

/// A secret of this length is also looked for in the values of harmless keys.
const REPEATED_BYTES_MIN: usize = 6;

fn has_secret_word(key: &str) -> bool {
    // "author" must not match "auth", but "authorization" must.
    let key = key.to_ascii_lowercase().replace("authori", "auth").replace("author", "");
    SECRET_WORDS.split(' ').any(|word| key.contains(word))
}

/// Whether a key looks as if it decides where a connector connects to.
pub(super) fn names_server(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let parts = "address broker connection.name connection.string contact endpoint host instance \
                 node proxy server url";
    let mut words = key.split(['.', '_', '-']);
    parts.split(' ').any(|part| key.contains(part))
        || words.any(|word| word == "port" || word.ends_with("uri") || word.ends_with("uris"))
}

fn is_boolean(value: &str) -> bool {
    value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false")
}

/// Such as `${file:/etc/secrets:password}`, which says only where the secret is.
fn is_variable(value: &str) -> bool {
    let inner = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
    inner.is_some_and(|it| it.contains(':') && !it.contains(":-") && !it.contains(['}', '=']))
}

pub(super) fn shown_config(config: &Config) -> Config {
    // A password that is a plain word may equal a host or a user by chance, which a gap would tell.
    let is_distinct =
        |value: &str| value.len() >= REPEATED_BYTES_MIN && !value.chars().all(char::is_alphabetic);
    let secrets = config.iter().filter(|(key, _)| has_secret_word(key)).map(|(_, it)| it.trim());
    let secrets: Vec<&str> = secrets.filter(|it| is_distinct(it) && !is_variable(it)).collect();
    let entry = |(key, value): (&String, &String)| {
        let shown = shown_value(key, value);
        let repeats = key != "name" && secrets.iter().any(|secret| shown.contains(secret));
        (key.clone(), if repeats { HIDDEN.to_owned() } else { shown })
    };
    config.iter().map(entry).collect()
}

fn shown_value(key: &str, value: &str) -> String {
    let plain = value.trim();
    if key == "name" || plain.is_empty() || is_boolean(plain) || is_variable(plain) {
        return value.to_owned();
    }
    let last = key.rsplit(['.', '_', '-']).next().unwrap_or_default().to_ascii_lowercase();
    let is_among = |words: &str| words.split(' ').any(|word| word == last);
    let has_part = |part: &str| key.ends_with(part) || (part.ends_with('.') && key.contains(part));
    let is_harmless = is_among(HARMLESS_WORDS) || HARMLESS_PARTS.into_iter().any(has_part);
    let is_address = is_among(ADDRESS_WORDS) || key.ends_with("connection.string");
    let is_url = plain.contains("://") || plain.starts_with("jdbc:");
    let is_small = plain.len() <= HARMLESS_DIGITS_MAX && plain.parse::<i16>().is_ok();
    match () {
        () if has_secret_word(key) => HIDDEN.to_owned(),
        () if is_address || (is_harmless && is_url) => shown_address(plain),
        () if is_query(plain) => shown_query(plain),
        () if is_small || (is_harmless && is_plain(plain)) => value.to_owned(),
        () if key == "path.format" && !names_secret(plain) => value.to_owned(),
        () => HIDDEN.to_owned(),
    }
}

/// Whether a value contains no login, header or nested setting.
fn is_plain(value: &str) -> bool {
    let mut names = value.rsplit(':').skip(1);
    !value.contains(['=', '@', '"', ';', '\n']) && !names.any(names_secret)
}

fn names_secret(text: &str) -> bool {
    let is_key = |part: &str| part.trim_end().to_ascii_lowercase().ends_with("key");
    has_secret_word(text) || text.split('=').any(is_key)
}

/// Queries are shown, since hiding them would also remove their words from the database's errors.
fn is_query(value: &str) -> bool {
    let words: Vec<&str> = value.split_whitespace().collect();
    words.first().is_some_and(|it| it.eq_ignore_ascii_case("select"))
        && words.iter().any(|it| it.eq_ignore_ascii_case("from"))
}

/// Ends at the first quote, hexadecimal number or comment, since these may hold a key.
fn shown_query(query: &str) -> String {
    let marks = ["'", "\"", "$", "0x", "0X", "/*", "--", "#"];
    match marks.into_iter().filter_map(|mark| query.find(mark)).min() {
        Some(end) => format!("{}{HIDDEN}", query.split_at(end).0),
        None => query.to_owned(),
    }
}

/// Whether this is `HOST[:PORT],…`.
fn is_host_list(text: &str) -> bool {
    text.split(',').all(|address| {
        let (host, port) = match address.trim().rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port),
            _ => (address.trim(), "0"),
        };
        let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        let is_ipv6 = host.starts_with('[')
            && host.chars().all(|c| c.is_ascii_hexdigit() || "[:]".contains(c));
        (is_name || is_ipv6) && port.parse::<u16>().is_ok()
    })
}

/// Keeps the scheme, the hosts and the name of a database. Drivers have too many ways to write a
/// password into the rest, and the path of a web hook is its secret.
fn shown_address(url: &str) -> String {
    let urls = url.split(',').map(str::trim);
    let schemes = ["http", "PLAINTEXT", "SSL", "SASL_"];
    let is_whole = |url: &str| schemes.iter().any(|it| url.starts_with(it)) && url.contains("://");
    if url.contains(',') && urls.clone().all(is_whole) {
        return urls.map(shown_address).collect::<Vec<_>>().join(",");
    }
    let Some((scheme, rest)) = url.split_once("://") else {
        return if is_host_list(url) && url.contains(':') { url } else { HIDDEN }.to_owned();
    };
    if !scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-_:".contains(c)) {
        return HIDDEN.to_owned();
    }
    let (login, rest) = match rest.rsplit_once('@') {
        // The `@` may as well be in a parameter, with the rest of a password after it.
        Some((before, _)) if before.contains(['?', ';', '=', '#', '/']) => {
            return format!("{scheme}://{HIDDEN}");
        }
        Some((_, after)) => (format!("{HIDDEN}@"), after),
        None => (String::new(), rest),
    };
    let (hosts, rest) = rest.split_at(rest.find(['/', '?', ';']).unwrap_or(rest.len()));
    if !is_host_list(hosts) {
        return format!("{scheme}://{HIDDEN}");
    }
    let (path, parameters) = rest.split_at(rest.find(['?', ';']).unwrap_or(rest.len()));
    let is_name = path.chars().skip(1).all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
    let is_web = scheme.to_ascii_lowercase().starts_with("http") || scheme.starts_with("ws");
    let tail = match parameters.chars().next() {
        _ if path.len() > 1 && (is_web || !is_name) => format!("/{HIDDEN}"),
        Some(separator) => format!("{path}{separator}{HIDDEN}"),
        None => path.to_owned(),
    };
    format!("{scheme}://{login}{hosts}{tail}")
}

/// Cut only what is scrubbed: the start of a secret would not be recognized.
pub(super) fn cut(text: &str, characters_max: usize) -> String {
    match text.char_indices().nth(characters_max) {
        Some((end, _)) => format!("{}…", text.split_at(end).0),
        None => text.to_owned(),
    }
}
