//! Reads configuration from a `.properties` file, environment variables and flags. Flags override
//! variables, which override the file.
//!
//! Files have Java's format, and keys have Kafka's names where Kafka has the config. Each value
//! records where it was set, for error messages and for DescribeConfigs. The broker and the
//! coordinator define their keys and defaults themselves, and call [`Settings::check_keys`], so
//! that a misspelt key is an error. [`providers`] fills in secrets from elsewhere.

pub mod providers;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::{self, Display};
use std::ops::RangeInclusive;
use std::path::Path;
use std::str::FromStr;

use crate::text::{self, read_text};

/// Where a value comes from. Later sources override earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Source {
    File,
    Environment,
    /// A command-line flag, or a caller in the same process.
    Flag,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Setting {
    pub value: String,
    pub source: Source,
    /// For errors: `broker.properties line 3` or `$OTTLA_BROKER_BROKER_ID`.
    pub place: String,
}

/// Omits the value, which may be a secret.
impl fmt::Debug for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Setting").field("place", &self.place).finish_non_exhaustive()
    }
}

/// A password or key. Its `Debug` output does not show it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(value: String) -> Self {
        Self(value)
    }

    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("read {path}: {error}")]
    Unreadable { path: String, error: std::io::Error },
    /// A line, flag or variable has the wrong format.
    #[error("{place}: {reason}")]
    Malformed { place: String, reason: String },
    #[error("{place}: unknown key {key:?}{hint}")]
    UnknownKey {
        place: String,
        key: String,
        /// Empty, or `; did you mean …?`.
        hint: String,
    },
    #[error("{place}: {key}: {reason}, not {value:?}")]
    InvalidValue {
        place: String,
        key: String,
        value: String,
        /// The values that the key accepts.
        reason: String,
    },
    /// A key without a default is not set.
    #[error("{key} must be set")]
    Missing { key: String },
    /// At least two errors.
    #[error("{} mistakes in the configuration:{}", .0.len(), lines(.0))]
    Several(Vec<ConfigError>),
}

impl ConfigError {
    /// Joins all errors into one, so that they can be corrected together.
    pub fn all(errors: Vec<Self>) -> Result<(), Self> {
        if errors.is_empty() { Ok(()) } else { Err(Self::joined(errors)) }
    }

    /// Adds the errors of earlier steps to a result. Returns the value only if there are none.
    pub fn after<T>(mut errors: Vec<Self>, result: Result<T, Self>) -> Result<T, Self> {
        match result {
            Ok(value) => Self::all(errors).map(|()| value),
            Err(error) => {
                errors.push(error);
                Err(Self::joined(errors))
            }
        }
    }

    /// Sorts errors in files by line, before all others. `errors` must not be empty.
    fn joined(errors: Vec<Self>) -> Self {
        let mut single = Vec::with_capacity(errors.len());
        for error in errors {
            match error {
                Self::Several(errors) => single.extend(errors),
                error => single.push(error),
            }
        }
        single.sort_by_key(|error| {
            let place = error.place().and_then(line_of);
            (place.is_none(), place.map(|(file, line)| (file.to_owned(), line)))
        });
        if single.len() == 1 { single.remove(0) } else { Self::Several(single) }
    }

    /// `None` if the error concerns no place, or several.
    pub fn place(&self) -> Option<&str> {
        match self {
            Self::Malformed { place, .. }
            | Self::UnknownKey { place, .. }
            | Self::InvalidValue { place, .. } => Some(place),
            Self::Unreadable { .. } | Self::Missing { .. } | Self::Several(_) => None,
        }
    }
}

/// Splits a [`Setting::place`] into file and line, if it is in a file.
pub fn line_of(place: &str) -> Option<(&str, usize)> {
    let (file, line) = place.rsplit_once(" line ")?;
    Some((file, line.parse().ok()?))
}

fn lines(errors: &[ConfigError]) -> String {
    errors.iter().map(|error| format!("\n  {error}")).collect()
}

/// The values that are set, each from the source that overrides the others.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    settings: BTreeMap<String, Setting>,
}

impl Settings {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn add_file(&mut self, path: &Path) -> Result<(), ConfigError> {
        let name = path.display().to_string();
        let text = read_text(path);
        let text = text.map_err(|error| ConfigError::Unreadable { path: name.clone(), error })?;
        self.add_properties(&name, &text)
    }

    /// Reads the text of a `.properties` file. `name` identifies it in errors.
    ///
    /// # Errors
    /// Names all malformed lines. The others are set nevertheless.
    pub fn add_properties(&mut self, name: &str, text: &str) -> Result<(), ConfigError> {
        let mut errors = Vec::new();
        for (line, entry) in parse_properties(text) {
            let place = format!("{name} line {line}");
            match entry {
                Ok((key, value)) => self.set(key, value, Source::File, place),
                Err(reason) => errors.push(ConfigError::Malformed { place, reason }),
            }
        }
        ConfigError::all(errors)
    }

    /// Reads the variables whose names begin with `prefix`. The rest of the name is the key in
    /// capitals, with `_` for a dot, `__` for an underscore and `___` for a dash, as in Kafka's
    /// container images. Passes over [service links](is_service_link).
    pub fn add_environment(
        &mut self,
        prefix: &str,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<(), ConfigError> {
        for (name, value) in variables {
            let Some(rest) = name.to_str().and_then(|name| name.strip_prefix(prefix)) else {
                continue;
            };
            let place = format!("${}", name.display());
            let Some(value) = value.to_str() else {
                let reason = "the value is not UTF-8".to_owned();
                return Err(ConfigError::Malformed { place, reason });
            };
            if !is_service_link(&place, value) {
                let value = value.trim().to_owned();
                self.set(key_of_variable(rest), value, Source::Environment, place);
            }
        }
        Ok(())
    }

    /// Reads `key=value` from a flag. `flag` is its name, such as `--config`, for errors.
    pub fn add_flag(&mut self, flag: &str, text: &str) -> Result<(), ConfigError> {
        let Some((key, value)) = text.split_once('=') else {
            // The text is left out: it may be a secret with the wrong separator.
            let reason = "expected key=value".to_owned();
            return Err(ConfigError::Malformed { place: flag.to_owned(), reason });
        };
        let (key, value) = (key.trim().to_owned(), value.trim().to_owned());
        let place = format!("{flag} {key}");
        self.set(key, value, Source::Flag, place);
        Ok(())
    }

    /// Sets a value, unless a source that overrides this one has set it already.
    pub fn set(&mut self, key: String, value: String, source: Source, place: String) {
        if self.settings.get(&key).is_none_or(|earlier| earlier.source <= source) {
            self.settings.insert(key, Setting { value, source, place });
        }
    }

    /// Keeps only the settings for which `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, &Setting) -> bool) {
        self.settings.retain(|key, setting| keep(key, setting));
    }

    /// Fails if any key is unknown. The error suggests the most similar key in `all`.
    pub fn check_keys<'a>(
        &self,
        is_known: impl Fn(&str) -> bool,
        all: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), ConfigError> {
        let all: Vec<&str> = all.into_iter().collect();
        let unknown = self.settings.iter().filter(|(key, _)| !is_known(key));
        let errors = unknown.map(|(key, setting)| {
            let hint = crate::text::did_you_mean(key, all.iter().copied());
            if hint.is_none() && may_be_secret(key, &setting.value) {
                let reason = "an unknown key without a value, not shown since it may be part of a \
                              secret; a value continues on the next line only after a backslash";
                let place = setting.place.clone();
                return ConfigError::Malformed { place, reason: reason.to_owned() };
            }
            ConfigError::UnknownKey {
                place: setting.place.clone(),
                key: key.clone(),
                hint: hint.unwrap_or_default(),
            }
        });
        ConfigError::all(errors.collect())
    }

    /// A warning for each line of a file that seems to end in a comment, which Java's format takes
    /// for part of the value. None quotes the value.
    pub fn comment_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (key, Setting { value, source, place }) in self.iter() {
            if *source == Source::File && (value.contains(" #") || value.contains("\t#")) {
                warnings.push(format!(
                    "{place}: the text from # on is part of the value of {key}; a comment needs a \
                     line of its own"
                ));
            }
        }
        warnings
    }

    pub fn get(&self, key: &str) -> Option<&Setting> {
        self.settings.get(key)
    }

    /// All settings, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Setting)> {
        self.settings.iter().map(|(key, setting)| (key.as_str(), setting))
    }

    pub fn text(&self, key: &str, default: &str) -> String {
        self.get(key).map_or(default, |setting| &setting.value).to_owned()
    }

    /// Fails if the key is not set.
    pub fn required(&self, key: &str) -> Result<String, ConfigError> {
        let setting = self.get(key).ok_or_else(|| ConfigError::Missing { key: key.to_owned() })?;
        Ok(setting.value.clone())
    }

    /// Splits the value at commas and skips empty parts.
    pub fn list(&self, key: &str, default: &str) -> Vec<String> {
        let text = self.get(key).map_or(default, |setting| &setting.value);
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(str::to_owned).collect()
    }

    pub fn boolean(&self, key: &str, default: bool) -> Result<bool, ConfigError> {
        self.read(key, default, |text| match text.to_ascii_lowercase().as_str() {
            "true" => Ok(true),
            "false" => Ok(false),
            _ => Err("expected true or false".to_owned()),
        })
    }

    pub fn number<T>(
        &self,
        key: &str,
        default: T,
        bounds: RangeInclusive<T>,
    ) -> Result<T, ConfigError>
    where
        T: FromStr + PartialOrd + Display,
    {
        self.read(key, default, |text| {
            let number = text.parse().map_err(|_| "expected a number".to_owned())?;
            within(number, &bounds)
        })
    }

    /// Parses the value, or returns `default` if it is not set. An error of `parse` says which
    /// values it accepts.
    pub fn read<T>(
        &self,
        key: &str,
        default: T,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, ConfigError> {
        let Some(setting) = self.get(key) else { return Ok(default) };
        parse(&setting.value).map_err(|reason| ConfigError::InvalidValue {
            place: setting.place.clone(),
            key: key.to_owned(),
            value: setting.value.clone(),
            reason,
        })
    }
}

/// The key for the name of a variable without its prefix: `log.dirs` for `LOG_DIRS`.
pub fn key_of_variable(name: &str) -> String {
    // NUL stands in for an underscore while the single ones become dots.
    let key = name.replace("___", "-").replace("__", "\u{0}").replace('_', ".");
    key.replace('\u{0}', "_").to_ascii_lowercase()
}

/// Whether this is one of the variables that Kubernetes gives a pod for each service of its
/// namespace. They begin with the service's name, which may be that of a server.
pub fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<&str> = name.split('_').collect();
    let is_protocol = |word: &str| ["TCP", "UDP", "SCTP"].contains(&&*word.to_ascii_uppercase());
    let is_url = value.split_once("://").is_some_and(|(scheme, _)| is_protocol(scheme));
    let is_of_port = |words: &[&str]| match words {
        ["PORT", number, protocol] => number.parse::<u16>().is_ok() && is_protocol(protocol),
        _ => false,
    };
    words.ends_with(&["SERVICE", "HOST"])
        || words.windows(2).any(|pair| pair == ["SERVICE", "PORT"])
        || words.windows(3).any(is_of_port)
        || (words.ends_with(&["PORT"]) && is_url)
}

/// Whether a line looks like a stray password or a line of base64, and not like a setting.
fn may_be_secret(key: &str, value: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-".contains(c);
    value.trim_matches('=').is_empty() && !(key.contains('.') && key.chars().all(is_plain))
}

fn within<T: PartialOrd + Display>(value: T, bounds: &RangeInclusive<T>) -> Result<T, String> {
    if bounds.contains(&value) {
        return Ok(value);
    }
    Err(format!("expected {} to {}", bounds.start(), bounds.end()))
}

/// A key and its value, or the reason why the line is malformed.
type Entry = Result<(String, String), String>;

/// Parses a `.properties` text like Java's `Properties.load`, but trims the ends of values too.
/// Returns each entry with the number of its first line.
fn parse_properties(whole: &str) -> Vec<(usize, Entry)> {
    let mut entries = Vec::new();
    let mut lines = (1..).zip(text::lines(whole));
    while let Some((number, line)) = lines.next() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = line.to_owned();
        while ends_in_continuation(&logical) {
            logical.pop();
            match lines.next() {
                Some((_, next)) => logical.push_str(next.trim_start()),
                None => break,
            }
        }
        let mut entry = parse_entry(&logical);
        if logical.matches("-----BEGIN ").count() > logical.matches("-----END ").count() {
            // The rest of the block would be taken for keys, and quoted in errors.
            let _ = lines.find(|(_, line)| line.contains("-----END "));
            entry = Err("each line of PEM text but the last must end with a backslash".to_owned());
        }
        entries.push((number, entry));
    }
    entries
}

/// Whether a line of a `.properties` text ends in an odd number of backslashes.
pub fn ends_in_continuation(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

/// Splits an entry at the first `=`, `:` or white space that is not escaped.
fn parse_entry(line: &str) -> Entry {
    let mut escaped = false;
    let end = line.find(|c: char| {
        let ends = !escaped && (c == '=' || c == ':' || c.is_whitespace());
        escaped = !escaped && c == '\\';
        ends
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start();
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    let key = unescape(key)?;
    if key.is_empty() {
        return Err("expected key=value".to_owned());
    }
    Ok((key, unescape(value.trim())?))
}

fn unescape(text: &str) -> Result<String, String> {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            plain.push(c);
            continue;
        }
        match chars.next() {
            Some('t') => plain.push('\t'),
            Some('n') => plain.push('\n'),
            Some('r') => plain.push('\r'),
            Some('f') => plain.push('\u{c}'),
            Some('u') => {
                let unit = |digits: &str| u16::from_str_radix(digits.get(..4)?, 16).ok();
                let digits: String = chars.by_ref().take(4).collect();
                // Java writes characters beyond U+FFFF as two escapes, in UTF-16.
                let second = chars.as_str().strip_prefix("\\u").and_then(unit);
                let units = unit(&digits).map(|first| std::iter::once(first).chain(second));
                let c = units.and_then(|units| char::decode_utf16(units).next()?.ok());
                if c.is_some_and(|c| c.len_utf16() == 2) {
                    chars.nth("\\u0000".len() - 1);
                }
                plain.push(c.ok_or("\\u is not followed by the number of a character")?);
            }
            Some(other) => plain.push(other),
            None => {}
        }
    }
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_escapes_make_one_character_beyond_the_first_plane() {
        assert_eq!(unescape(r"\uD83D\uDE00\u00e9\u00e9!").unwrap(), "\u{1F600}\u{e9}\u{e9}!");
        assert!(unescape(r"\uD83D!").is_err());
    }

    fn settings(text: &str) -> Settings {
        let mut settings = Settings::new();
        settings.add_properties("test.properties", text).unwrap();
        settings
    }

    #[test]
    fn properties_are_read_as_java_reads_them() {
        let read = settings(concat!(
            "# a comment\n! another\n\n",
            "plain=value\n",
            "  spaced  =  some value  \n",
            "colon: 1\nblank 2\nalone\n",
            "listeners=PLAINTEXT://:9092,\\\n    SSL://:9093\n",
            "path=c\\:\\\\data\\\\\n",
            "tab=a\\tb\\u00e9\n",
            "esc\\=aped\\ key=x=y\n",
            "plain=later\r\n",
        ));
        let expect = [
            ("plain", "later"),
            ("spaced", "some value"),
            ("colon", "1"),
            ("blank", "2"),
            ("alone", ""),
            ("listeners", "PLAINTEXT://:9092,SSL://:9093"),
            ("path", "c:\\data\\"),
            ("tab", "a\tbé"),
            ("esc=aped key", "x=y"),
        ];
        for (key, value) in expect {
            assert_eq!(read.get(key).map(|s| s.value.as_str()), Some(value), "{key}");
        }
        assert_eq!(read.iter().count(), expect.len());
        assert_eq!(read.get("listeners").unwrap().place, "test.properties line 9");
        let error = Settings::new().add_properties("f", "a=1\n=b\n").unwrap_err();
        assert_eq!(error.to_string(), "f line 2: expected key=value");
    }

    #[test]
    fn all_bad_lines_of_a_file_are_named_in_order() {
        let mut read = Settings::new();
        let text = "=b\n\n\n\n\n\n\n\nx=\\u12\n=c\nlast=1";
        let error = read.add_properties("f", text).unwrap_err();
        assert_eq!(
            error.to_string(),
            "3 mistakes in the configuration:\n  f line 1: expected key=value\n  \
             f line 9: \\u is not followed by the number of a character\n  \
             f line 10: expected key=value"
        );
        assert_eq!(read.text("last", ""), "1");
    }

    #[test]
    fn flags_override_the_environment_and_that_the_file() {
        let mut all = Settings::new();
        all.add_flag("--config", "a=flag").unwrap();
        let variables = [
            ("OTTLA_BROKER_A", "environment"),
            ("OTTLA_BROKER_LOG_DIRS", "/d"),
            ("OTTLA_BROKER_A_B__C___D", "x"),
            ("HOME", "/root"),
        ];
        let variables = variables.map(|(name, value)| (name.into(), value.into()));
        all.add_environment("OTTLA_BROKER_", variables).unwrap();
        all.add_properties("f", "a=file\nlog.dirs=/file\nb=file").unwrap();
        assert_eq!(all.text("a", ""), "flag");
        assert_eq!(all.text("log.dirs", ""), "/d");
        assert_eq!(all.get("log.dirs").unwrap().place, "$OTTLA_BROKER_LOG_DIRS");
        assert_eq!(all.text("b", ""), "file");
        assert_eq!(all.text("a.b_c-d", ""), "x");
        assert_eq!(all.get("home"), None);
        assert!(all.add_flag("--config", "novalue").is_err());
    }

    #[test]
    fn the_variables_of_a_kubernetes_service_are_not_settings() {
        let variables = [
            ("X_SERVICE_HOST", "192.0.2.1"),
            ("X_SERVICE_PORT", "9092"),
            ("X_0_SERVICE_PORT_CLIENTS", "9092"),
            ("X_PORT", "tcp://192.0.2.1:9092"),
            ("X_PORT_9092_TCP", "tcp://192.0.2.1:9092"),
            ("X_PORT_9092_TCP_PORT", "9092"),
            ("X_ADVERTISED_PORT", "9092"),
            ("X_SASL_KERBEROS_SERVICE_NAME", "kafka"),
        ];
        let mut read = Settings::new();
        read.add_environment("X_", variables.map(|(name, value)| (name.into(), value.into())))
            .unwrap();
        let keys: Vec<&str> = read.iter().map(|(key, _)| key).collect();
        assert_eq!(keys, ["advertised.port", "sasl.kerberos.service.name"]);
    }

    #[test]
    fn a_comment_after_a_value_draws_a_warning_without_the_value() {
        let warnings = settings("a=x#y\nb=hush # fast disk\n# c=1 # 2").comment_warnings();
        let [warning] = warnings.as_slice() else { panic!("{warnings:?}") };
        assert!(warning.starts_with("test.properties line 2: ") && !warning.contains("hush"));
    }

    #[test]
    fn an_unknown_key_is_named_with_its_place_and_the_nearest_known_one() {
        let known = ["log.retention.ms", "log.dirs", "broker.id"];
        let check = |text: &str| {
            let read = settings(text);
            read.check_keys(|key| known.contains(&key), known).map_err(|error| error.to_string())
        };
        assert_eq!(check("broker.id=1\nlog.dirs=/d"), Ok(()));
        assert_eq!(
            check("broker.id=1\nlog.retension.ms=5").unwrap_err(),
            "test.properties line 2: unknown key \"log.retension.ms\"; \
             did you mean \"log.retention.ms\"?"
        );
        assert_eq!(check("zzz=1").unwrap_err(), "test.properties line 1: unknown key \"zzz\"");
    }

    #[test]
    fn no_error_quotes_a_secret_that_has_slipped_from_its_place() {
        for (text, advice) in [
            ("a.key=-----BEGIN PRIVATE KEY-----\nhush/1\nhush==\n-----END PRIVATE KEY-----", "PEM"),
            ("a.key=\nhush", "line 2: an unknown key without a value"),
            ("a.key=\nMIIhush==", "backslash"),
            ("a.key=x\\uhush", "line 1"),
        ] {
            let mut read = Settings::new();
            let errors = read.add_properties("f", text).err().into_iter().collect();
            let checked = read.check_keys(|key| key == "a.key", ["a.key"]);
            let error = ConfigError::after(errors, checked).unwrap_err().to_string();
            assert!(error.contains(advice) && !error.contains("hush"), "{error}");
        }
        let error = Settings::new().add_flag("--override", "a.key:hush").unwrap_err();
        assert_eq!(error.to_string(), "--override: expected key=value");
    }

    #[test]
    fn values_are_checked_and_errors_say_what_is_expected() {
        let read = settings("port=99999\nflag=maybe\nlist=a, b,,c");
        let error = read.number::<u16>("port", 1, 0..=9000).unwrap_err();
        assert_eq!(
            error.to_string(),
            "test.properties line 1: port: expected a number, not \"99999\""
        );
        let error = read.number("port", 1, 0..=65535).unwrap_err();
        assert!(error.to_string().contains("expected 0 to 65535"), "{error}");
        assert_eq!(read.number("absent", 7, 0..=9).unwrap(), 7);
        assert!(read.boolean("flag", true).is_err());
        assert_eq!(read.list("list", ""), ["a", "b", "c"]);
        assert_eq!(read.list("absent", "x,y"), ["x", "y"]);
        assert_eq!(read.required("absent").unwrap_err().to_string(), "absent must be set");
    }
}
