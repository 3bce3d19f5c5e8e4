//! `cordoned.log.dirs` (KIP-1066): log directories that take no new replicas.

use std::path::{Path, PathBuf};

pub const CORDON_KEY: &str = "cordoned.log.dirs";

const ALL: &str = "*";

/// The entries of the config: absolute paths, or `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cordon(pub Vec<String>);

impl Cordon {
    pub fn parse(text: &str) -> Self {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        Self(entries.map(str::to_owned).collect())
    }

    /// Resolves relative entries as those of `log.dirs` are.
    pub(super) fn resolved(entries: Vec<String>) -> Self {
        let resolve = |entry: String| match entry.as_str() {
            ALL => entry,
            path => absolute(path).to_string_lossy().into_owned(),
        };
        Self(entries.into_iter().map(resolve).collect())
    }

    pub fn covers(&self, dir: &Path) -> bool {
        self.0.iter().any(|entry| entry == ALL || Path::new(entry) == dir)
    }

    /// If the directories are unknown, only `*` covers them.
    pub fn covers_all(&self, dirs: &[String]) -> bool {
        match dirs {
            [] => self.0.iter().any(|entry| entry == ALL),
            dirs => dirs.iter().all(|dir| self.covers(Path::new(dir))),
        }
    }

    /// Checks that each entry is one of a broker's directories.
    ///
    /// # Errors
    /// The message for the operator.
    pub fn check(&self, dirs: &[PathBuf]) -> Result<(), String> {
        let is_known = |entry: &str| entry == ALL || dirs.iter().any(|dir| dir == Path::new(entry));
        match self.0.iter().find(|entry| !is_known(entry)) {
            Some(entry) => Err(format!(
                "Invalid entry in {CORDON_KEY}: {entry:?}. It must be {ALL} or one of {dirs:?}."
            )),
            None => Ok(()),
        }
    }
}

/// Kafka's tools and clients know a log directory by its absolute path. Links are not followed.
pub(super) fn absolute(dir: &str) -> PathBuf {
    let path = std::path::absolute(dir).unwrap_or_else(|_| PathBuf::from(dir));
    // Drops a slash at the end.
    path.components().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_cordoned_by_a_star_or_by_all_its_directories() {
        let dirs = ["/a".to_owned(), "/b".to_owned()];
        for (text, is_whole) in [("", false), ("/a", false), ("/b/, /a", true), (" * ", true)] {
            assert_eq!(Cordon::parse(text).covers_all(&dirs), is_whole, "{text}");
        }
        assert!(!Cordon::parse("").covers_all(&[]));
        assert!(Cordon::parse("*").covers_all(&[]));
    }

    #[test]
    fn relative_directories_are_known_by_their_absolute_paths() {
        let settings = [("node.id", "1"), ("log.dirs", "one/,./two"), (CORDON_KEY, "two")];
        let config = crate::config::BrokerConfig::from_properties(settings).unwrap();
        let here = std::env::current_dir().unwrap();
        let texts: Vec<_> = config.log_dirs.iter().map(|dir| dir.as_os_str()).collect();
        assert_eq!(texts, [here.join("one").as_os_str(), here.join("two").as_os_str()]);
        assert!(
            config.cordon.covers(&here.join("two")) && !config.cordon.covers(&here.join("one"))
        );
    }
}
