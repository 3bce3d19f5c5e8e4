//! Reads who a member is, and where it keeps its data, from its configuration file. For tools that
//! prepare the folder of a stopped member.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_common::config::{ConfigError, Settings, Source, providers};
use ottla_common::types::MemberId;

use super::members::{ConfiguredMember, EnsembleConfig, MEMBER_IDS};
use super::{keys, refuse_a_brokers_file};

/// A member as `serve` would start it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberIdentity {
    pub id: MemberId,
    pub data_dir: PathBuf,
    /// The whole ensemble; empty for a standalone member.
    pub members: BTreeMap<MemberId, ConfiguredMember>,
}

impl MemberIdentity {
    /// `id` and `dir` override the file, as the flags of `serve` do. Other keys are not read: their
    /// variables may name secrets that only the server's environment has.
    pub fn read(
        file: Option<&Path>,
        id: Option<u64>,
        dir: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let mut settings = Settings::new();
        if let Some(file) = file {
            settings.add_file(file)?;
        }
        refuse_a_brokers_file(&settings)?;
        let is_known = |key: &str| key.starts_with(providers::KEY) || keys().any(|it| it == key);
        settings.check_keys(is_known, keys())?;
        settings.retain(|key, _| {
            ["id", "data.dir", "members"].contains(&key) || key.starts_with(providers::KEY)
        });
        if dir.is_some() {
            settings.retain(|key, _| key != "data.dir");
        }
        if let Some(id) = id {
            settings.set("id".to_owned(), id.to_string(), Source::Flag, "--id".to_owned());
        }
        providers::fill_in(&mut settings)?;
        let id = MemberId(settings.number("id", 1, MEMBER_IDS)?);
        let data_dir = match dir {
            Some(dir) => dir.to_owned(),
            None => settings.required("data.dir")?.into(),
        };
        Ok(Self { id, data_dir, members: EnsembleConfig::from_settings(&settings, id)?.members })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBERS: &str = "members=1=one:2888;one:2181,2=two:2888;two:2181";

    fn read(text: &str, id: Option<u64>, dir: Option<&str>) -> Result<MemberIdentity, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        MemberIdentity::read(Some(file.path()), id, dir.map(Path::new))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn variables_are_filled_in_but_those_of_secrets_may_be_missing() {
        let text = format!(
            "id=2\n{MEMBERS}\nconfig.providers=env\ndata.dir=/d/${{env:CARGO_PKG_NAME}}\n\
             peer.key=${{env:ONLY_THE_SERVER_HAS_THIS}}\npeer.tls=true"
        );
        let identity = read(&text, None, None).unwrap();
        assert_eq!(identity.id, MemberId(2));
        assert_eq!(identity.data_dir, Path::new("/d").join(env!("CARGO_PKG_NAME")));
        assert_eq!(identity.members[&identity.id].client_address, "two:2181");
    }

    #[test]
    fn flags_override_the_file() {
        let identity = read(&format!("id=2\ndata.dir=/d\n{MEMBERS}"), Some(1), Some("/e")).unwrap();
        assert_eq!((identity.id, identity.data_dir), (MemberId(1), "/e".into()));
    }

    #[test]
    fn a_file_with_which_no_member_would_start_is_refused() {
        for (text, cause) in [
            (MEMBERS.to_owned(), "data.dir must be set"),
            (format!("id=3\ndata.dir=/d\n{MEMBERS}"), "there is no member 3"),
            ("dataDir=/d\nserver.1=one:2888:3888".to_owned(), "unknown key"),
            ("node.id=1\nlog.dirs=/d".to_owned(), "this is a broker's file"),
        ] {
            let error = read(&text, None, None).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
