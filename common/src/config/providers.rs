//! Kafka's config providers (KIP-421), which keep secrets out of config files:
//!
//! | variable | value | allow list |
//! |---|---|---|
//! | `${env:NAME}` | an environment variable | `param.allowlist.pattern` |
//! | `${file:PATH:KEY}` | a key of a `.properties` file | `param.allowed.paths` |
//! | `${directory:PATH:NAME}` | the content of a file in a folder | `param.allowed.paths` |
//!
//! `config.providers` names the providers, and `config.providers.NAME.class` their kinds. Only the
//! settings with which a process starts are filled in, never those from a client's request. Where
//! Kafka leaves a variable that it cannot fill, this fails: the text of the variable would become
//! the password.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use regex::Regex;

use super::{ConfigError, Settings};
use crate::text::read_text;

/// The list of providers. It is also the prefix of their own keys.
pub const KEY: &str = "config.providers";

const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// The kinds of providers, each with its class. A provider with the name of a kind needs no class.
const KINDS: [(&str, &str); 3] = [
    ("env", "EnvVarConfigProvider"),
    ("file", "FileConfigProvider"),
    ("directory", "DirectoryConfigProvider"),
];

type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

enum Provider {
    /// With the pattern that allowed names match.
    Environment(Option<Regex>),
    File(AllowedPaths),
    Directory(AllowedPaths),
    /// Any other class. It is an error only if a variable uses it.
    Java,
}

/// Folders and files; all are allowed if there is none.
struct AllowedPaths(Vec<PathBuf>);

/// Replaces the variables in all values, and removes the keys that have set up the providers, but
/// for [`KEY`]. No error quotes a value.
pub fn fill_in(settings: &mut Settings) -> Result<(), ConfigError> {
    fill_in_from(settings, &|name| std::env::var(name).ok())
}

fn fill_in_from(settings: &mut Settings, environment: Environment<'_>) -> Result<(), ConfigError> {
    let mut providers = BTreeMap::new();
    for name in settings.list(KEY, "") {
        if !providers.contains_key(&name) {
            providers.insert(name.clone(), Provider::take(settings, &name)?);
        }
    }
    let mut errors = Vec::new();
    for (key, setting) in &mut settings.settings {
        match fill(&setting.value, &providers, environment) {
            Ok(value) => setting.value = value,
            Err(reason) => {
                let (place, reason) = (setting.place.clone(), format!("{key}: {reason}"));
                errors.push(ConfigError::Malformed { place, reason });
            }
        }
    }
    ConfigError::all(errors)
}

/// What is filled in is not searched for further variables.
fn fill(
    value: &str,
    providers: &BTreeMap<String, Provider>,
    environment: Environment<'_>,
) -> Result<String, String> {
    let (mut filled, mut rest) = (String::new(), value);
    while let Some((before, after)) = rest.split_once("${") {
        filled.push_str(before);
        let variable = after.split_once('}').and_then(|(inner, after)| {
            inner.split_once(':').map(|(name, argument)| (name, argument, after))
        });
        match variable.map(|(name, argument, after)| (providers.get(name), name, argument, after)) {
            Some((Some(provider), name, argument, after)) => {
                let value = provider.get(argument, environment);
                filled.push_str(&value.map_err(|why| format!("${{{name}:{argument}}}: {why}"))?);
                rest = after;
            }
            Some((None, name, ..)) if KINDS.iter().any(|(kind, _)| *kind == name) => {
                return Err(format!("to use ${{{name}:…}}, add {name} to {KEY}"));
            }
            // Not a variable, such as `${name}` in a mapping rule.
            _ => {
                filled.push_str("${");
                rest = after;
            }
        }
    }
    Ok(filled + rest)
}

impl Provider {
    /// Reads the keys of a provider, and removes those that have an effect.
    fn take(settings: &mut Settings, name: &str) -> Result<Self, ConfigError> {
        let class_key = format!("{KEY}.{name}.class");
        let is_meant = |(kind, class): &&(&str, &str)| match settings.get(&class_key) {
            Some(given) => given.value.strip_prefix(PACKAGE) == Some(*class),
            None => *kind == name,
        };
        let Some(&(kind, _)) = KINDS.iter().find(is_meant) else { return Ok(Self::Java) };
        let list = if kind == "env" { "allowlist.pattern" } else { "allowed.paths" };
        let list_key = format!("{KEY}.{name}.param.{list}");
        let provider = match kind {
            "env" => Self::Environment(settings.read(&list_key, None, whole_match)?),
            "file" => Self::File(AllowedPaths::read(settings, &list_key)?),
            _ => Self::Directory(AllowedPaths::read(settings, &list_key)?),
        };
        settings.retain(|key, _| key != class_key && key != list_key);
        Ok(provider)
    }

    /// `argument` is what follows the provider's name in a variable.
    fn get(&self, argument: &str, environment: Environment<'_>) -> Result<String, String> {
        match (self, argument.split_once(':')) {
            (Self::Environment(allowed), _) => {
                // Kafka also takes an empty path before the name.
                let name = argument.strip_prefix(':').unwrap_or(argument);
                if allowed.as_ref().is_some_and(|allowed| !allowed.is_match(name)) {
                    return Err("the name does not match param.allowlist.pattern".to_owned());
                }
                let value = environment(name).ok_or("the environment variable is not set")?;
                Ok(without_line_end(&value))
            }
            (Self::File(allowed), Some((path, key))) => {
                let mut file = Settings::new();
                let read = file.add_properties(path, &allowed.text_of(Path::new(path))?);
                read.map_err(|error| error.to_string())?;
                Ok(file.get(key).ok_or("the file does not have that key")?.value.clone())
            }
            (Self::Directory(allowed), Some((path, name))) if !name.contains('/') => {
                Ok(without_line_end(&allowed.text_of(&Path::new(path).join(name))?))
            }
            (Self::File(_), _) => Err("expected a path, a colon and a key".to_owned()),
            (Self::Directory(_), _) => {
                Err("expected a directory, a colon and the name of a file in it".to_owned())
            }
            (Self::Java, _) => Err(format!(
                "Ottla loads no Java classes; the provider's class must be {PACKAGE}{}",
                KINDS.map(|(_, class)| class).join(" or ")
            )),
        }
    }
}

/// Editors and `echo` end a file with a line end, which is not meant as part of a password.
fn without_line_end(text: &str) -> String {
    text.trim_end_matches(['\r', '\n']).to_owned()
}

fn whole_match(pattern: &str) -> Result<Option<Regex>, String> {
    // Compiled alone first: unbalanced parentheses could escape the anchors.
    let whole = Regex::new(pattern).and_then(|_| Regex::new(&format!(r"\A(?:{pattern})\z")));
    whole.map(Some).map_err(|_| "expected a regular expression".to_owned())
}

impl AllowedPaths {
    fn read(settings: &Settings, key: &str) -> Result<Self, ConfigError> {
        settings.read(key, Self(Vec::new()), |_| {
            let paths = settings.list(key, "").into_iter().map(PathBuf::from).map(|path| {
                let real = path.canonicalize().ok().filter(|_| path.is_absolute());
                real.ok_or_else(|| "expected absolute paths that exist".to_owned())
            });
            paths.collect::<Result<_, _>>().map(Self)
        })
    }

    /// Follows links and `..` first, so that neither leads out of the allowed paths.
    fn text_of(&self, path: &Path) -> Result<String, String> {
        let unreadable = |error| format!("cannot read the file: {error}");
        let real = path.canonicalize().map_err(unreadable)?;
        if !self.0.is_empty() && !self.0.iter().any(|allowed| real.starts_with(allowed)) {
            return Err("the file is outside of param.allowed.paths".to_owned());
        }
        read_text(real).map_err(unreadable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The value of the key `a`, in a folder `DIR` with some secrets.
    fn filled(text: &str) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        std::fs::create_dir(path("open")).unwrap();
        std::fs::write(path("open/all"), "\u{feff}user=ann\r\npassword=hush:1\r\n").unwrap();
        std::fs::write(path("open/one"), "hush 2\n").unwrap();
        std::fs::write(path("opened"), "key=hush").unwrap();
        std::os::unix::fs::symlink(path("opened"), path("open/link")).unwrap();
        let mut settings = Settings::new();
        settings.add_properties("f", &text.replace("DIR", dir.path().to_str().unwrap())).unwrap();
        let environment = |name: &str| (name != "UNSET").then(|| format!("hush${{env:{name}}}"));
        fill_in_from(&mut settings, &environment).map_err(|error| error.to_string())?;
        assert_eq!(settings.iter().filter(|(key, _)| *key != KEY).count(), 1, "{settings:?}");
        Ok(settings.text("a", ""))
    }

    const RESTRICTED: &str = "config.providers=env,file,directory\n\
        config.providers.env.param.allowlist.pattern=APP_.*|UNSET\n\
        config.providers.file.param.allowed.paths=DIR/open\n\
        config.providers.directory.param.allowed.paths=DIR/open\n";

    #[test]
    fn variables_are_filled_in_once_and_other_text_stays() {
        for (value, expected) in [
            ("${env:APP_KEY}", "hush${env:APP_KEY}"),
            ("u=${file:DIR/open/all:user} p=${file:DIR/open/all:password};", "u=ann p=hush:1;"),
            ("${directory:DIR/open:one}", "hush 2"),
            ("${first}_${other:x}${${directory:DIR/open:one}${", "${first}_${other:x}${hush 2${"),
        ] {
            assert_eq!(filled(&format!("{RESTRICTED}a={value}")).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn a_provider_with_kafkas_class_may_have_any_name() {
        let text = format!(
            "config.providers=own\nconfig.providers.own.class={PACKAGE}FileConfigProvider\n\
             a=${{own:DIR/opened:key}}"
        );
        assert_eq!(filled(&text).as_deref(), Ok("hush"));
    }

    #[test]
    fn a_variable_that_cannot_be_filled_is_an_error_without_secrets() {
        for (value, reason) in [
            ("${env:UNSET}", "is not set"),
            ("${env:MY_APP_KEY}", "allowlist.pattern"),
            ("${file:DIR/open/all:other}", "does not have that key"),
            ("${file:DIR/open/none:key}", "cannot read"),
            ("${file:DIR/opened:key}", "allowed.paths"),
            ("${file:DIR/open/../opened:key}", "allowed.paths"),
            ("${directory:DIR/open:link}", "allowed.paths"),
            ("${directory:DIR/open:../opened}", "the name of a file"),
            ("${file:DIR/open/all}", "a colon and a key"),
        ] {
            let error = filled(&format!("{RESTRICTED}a=hush {value}")).unwrap_err();
            assert!(error.starts_with("f line 5: a: ") && error.contains(reason), "{error}");
            assert!(!error.contains("hush"), "{error}");
        }
        assert!(filled("a=${env:KEY}").unwrap_err().contains("add env to config.providers"));
        let java = "config.providers=vault\nconfig.providers.vault.class=a.B\na=${vault:x:y}";
        assert!(filled(java).unwrap_err().contains("no Java classes"));
        let relative = "config.providers=file\nconfig.providers.file.param.allowed.paths=.";
        assert!(filled(relative).unwrap_err().contains("absolute"));
    }
}
