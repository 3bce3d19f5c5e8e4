//! `ottla secure init --separate-secrets`: takes the secrets out of a server's config file, which
//! then reads them through Kafka's file provider and may be shown to anyone.

use std::path::Path;

use anyhow::ensure;

use super::texts::path_value;

/// The keys of the generated files whose values are secrets, or hashes of passwords.
const SECRET_KEYS: [&str; 7] = [
    "auth.digests",
    "coordinator.password",
    "delegation.token.secret.key",
    "http.auth.token",
    "peer.key",
    "sasl.scram.initial.users",
    "super.digest",
];

/// The texts of two properties files.
pub(crate) struct Separated {
    pub config: String,
    pub secrets: String,
}

/// A path as part of a variable, which has no escapes.
pub(crate) fn variable_path(path: &Path) -> anyhow::Result<String> {
    let text = path_value(path)?;
    ensure!(!text.contains([':', '}']), "{text:?} contains : or }}; choose another directory");
    Ok(text)
}

/// `secrets_file` is where the server will find the secrets.
pub(crate) fn separate(text: &str, secrets_file: &Path) -> anyhow::Result<Separated> {
    let file = variable_path(secrets_file)?;
    let (mut config, mut secrets) = (String::new(), String::new());
    for line in text.split_inclusive('\n') {
        match line.split_once('=').filter(|(key, _)| SECRET_KEYS.contains(key)) {
            Some((key, _)) => {
                config.push_str(&format!("{key}=${{file:{file}:{key}}}\n"));
                secrets.push_str(line);
            }
            None => config.push_str(line),
        }
    }
    config.push_str(&format!(
        "\n# Fills in the secrets.\n\
         config.providers=file\n\
         config.providers.file.param.allowed.paths={file}\n"
    ));
    Ok(Separated { config, secrets })
}

#[cfg(test)]
mod tests {
    use ottla_common::config::{Settings, providers};

    use super::super::texts::ClusterSecrets;
    use super::*;

    fn values(text: &str) -> Vec<(String, String)> {
        let mut settings = Settings::new();
        settings.add_properties("test", text).unwrap();
        providers::fill_in(&mut settings).unwrap();
        let values = settings.iter().filter(|(key, _)| *key != providers::KEY);
        values.map(|(key, setting)| (key.to_owned(), setting.value.clone())).collect()
    }

    #[test]
    fn the_configs_of_two_clusters_are_the_same_and_each_gets_its_own_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secrets");
        for text_of in [ClusterSecrets::broker, ClusterSecrets::coordinator] {
            let [one, other] = [(); 2].map(|()| {
                let text = text_of(&ClusterSecrets::generate().unwrap(), dir.path()).unwrap();
                let Separated { config, secrets } = separate(&text, &file).unwrap();
                std::fs::write(&file, secrets).unwrap();
                assert_eq!(values(&config), values(&text));
                config
            });
            assert_eq!(one, other);
        }
    }
}
