//! Named files of client properties, one for each cluster that a user works with.
//!
//! They are in `~/.config/ottla`: the profile `default` is `client.properties`, the others are
//! `profiles/NAME.properties`, and the file `current-profile` names the one in use. The tokens of
//! `ottla login` are in `logins/`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use ottla_common::mac::hmac_sha256;
use ottla_common::text::read_text;

use crate::output::misuse;

pub const DEFAULT: &str = "default";
const EXTENSION: &str = ".properties";

#[derive(Clone, Debug)]
pub struct Profiles {
    folder: PathBuf,
}

fn variable(name: &str) -> Option<std::ffi::OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

impl Profiles {
    pub fn of_user() -> anyhow::Result<Self> {
        let in_home = || Some(PathBuf::from(variable("HOME")?).join(".config"));
        let folder = variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(in_home);
        let folder = folder.context("profiles need a directory: set HOME or XDG_CONFIG_HOME")?;
        Ok(Self { folder: folder.join("ottla") })
    }

    /// The file of a profile, which need not exist.
    pub fn file(&self, name: &str) -> anyhow::Result<PathBuf> {
        let is_allowed = |c: char| c.is_alphanumeric() || "-_.".contains(c);
        if !name.starts_with(char::is_alphanumeric) || !name.chars().all(is_allowed) {
            let rule = "a profile's name has letters and digits, and then also - _ and .";
            return Err(misuse(format!("{name:?}: {rule}")));
        }
        Ok(match name {
            DEFAULT => self.folder.join("client.properties"),
            name => self.folder.join("profiles").join(format!("{name}{EXTENSION}")),
        })
    }

    /// The file of a profile that must exist.
    pub fn existing(&self, name: &str) -> anyhow::Result<PathBuf> {
        let file = self.file(name)?;
        if !file.exists() {
            let advice = "\"ottla profiles list\" shows those that do";
            return Err(misuse(format!("profile {name} does not exist ({advice})")));
        }
        Ok(file)
    }

    /// Sorted, with `default` first, even if it has no file.
    pub fn names(&self) -> Vec<String> {
        let entries = std::fs::read_dir(self.folder.join("profiles")).into_iter().flatten();
        let files = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let names = files.filter_map(|file| Some(file.strip_suffix(EXTENSION)?.to_owned()));
        let mut names: Vec<String> =
            names.filter(|name| name != DEFAULT && self.file(name).is_ok()).collect();
        names.sort();
        names.insert(0, DEFAULT.to_owned());
        names
    }

    /// Where `ottla login` keeps the tokens for a file of properties. Not beside that file, which
    /// may be shared with other people.
    pub fn token_file(&self, properties: &Path) -> PathBuf {
        let path = properties.canonicalize().unwrap_or_else(|_| properties.to_owned());
        let hash = hmac_sha256(&[], &[path.as_os_str().as_encoded_bytes()]);
        let name: String = hash.iter().take(16).map(|byte| format!("{byte:02x}")).collect();
        self.folder.join("logins").join(format!("{name}.json"))
    }

    /// The file that names the current profile.
    pub fn choice_file(&self) -> PathBuf {
        self.folder.join("current-profile")
    }

    /// The profile that `ottla profiles use` has chosen.
    pub fn current(&self) -> anyhow::Result<String> {
        let file = self.choice_file();
        match read_text(&file) {
            Ok(name) if !name.trim().is_empty() => Ok(name.trim().to_owned()),
            // A service account often cannot look into the home folder that it has inherited.
            Err(error) if file.exists() && error.kind() != ErrorKind::NotFound => {
                Err(error).with_context(|| format!("cannot read {}", file.display()))
            }
            _ => Ok(DEFAULT.to_owned()),
        }
    }
}

/// The file of a profile; `None` for a `default` without one.
pub fn named(name: &str) -> anyhow::Result<Option<PathBuf>> {
    match Profiles::of_user() {
        Ok(profiles) if name == DEFAULT => Ok(profiles.existing(name).ok()),
        Err(_) if name == DEFAULT => Ok(None),
        profiles => profiles?.existing(name).map(Some),
    }
}

/// The profile that `OTTLA_PROFILE` names.
pub fn in_environment() -> Option<String> {
    variable("OTTLA_PROFILE").map(|name| name.to_string_lossy().into_owned())
}

/// The file that applies if nothing names a profile: that of `OTTLA_COMMAND_CONFIG`, or else the
/// current profile. An empty variable means none.
pub(crate) fn usual() -> anyhow::Result<Option<PathBuf>> {
    if std::env::var_os("OTTLA_COMMAND_CONFIG").is_some() {
        return Ok(variable("OTTLA_COMMAND_CONFIG").map(PathBuf::from));
    }
    let Ok(profiles) = Profiles::of_user() else { return Ok(None) };
    named(&profiles.current()?).with_context(|| profiles.choice_file().display().to_string())
}
