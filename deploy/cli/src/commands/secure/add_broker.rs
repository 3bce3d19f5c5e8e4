//! `ottla secure add-broker`: writes the files of a further broker. Its config is a copy of another
//! broker's, so it has the cluster's secrets and all that the operator has added since `init`.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use ottla_common::config::{Settings, ends_in_continuation};
use ottla_common::text;
use serde_json::json;

use super::authority::Holder;
use super::folder::{
    BROKER_FILE, SECRETS_EXTENSION, SERVER_KEY_STORE, SecureFolder, create, create_like,
};
use super::host::Host;
use super::texts::shell_word;
use super::{CommonFlags, issue, server_names};
use crate::files;
use crate::output::{Output, misuse, printable};

const ID_KEYS: [&str; 2] = ["node.id", "broker.id"];
const RACK_KEY: &str = "broker.rack";
const ADVERTISED_KEY: &str = "advertised.listeners";

#[derive(Args, Debug)]
pub(crate) struct AddBrokerArguments {
    #[command(flatten)]
    common: CommonFlags,
    /// All names and IP addresses of the new server. Clients use the first.
    #[arg(long, required = true, value_delimiter = ',', value_name = "HOST,…")]
    host: Vec<Host>,
    /// The broker's ID [default: the highest in the directory, plus one]
    #[arg(long, value_parser = clap::value_parser!(i32).range(0..))]
    id: Option<i32>,
    /// Its rack or zone. Required if the other brokers have one.
    #[arg(long, value_parser = rack_name)]
    rack: Option<String>,
    /// Copy the config of this server's broker [default: the one with the highest ID]
    #[arg(long, value_name = "HOST")]
    like: Option<Host>,
}

fn rack_name(text: &str) -> Result<String, String> {
    if text.trim().is_empty() || text.contains(char::is_control) {
        return Err("expected a name on one line".to_owned());
    }
    Ok(text.trim().to_owned())
}

/// The config file of a broker.
struct BrokerFile {
    host: Host,
    id: i32,
    text: String,
    settings: Settings,
}

impl BrokerFile {
    fn parse(host: Host, path: &Path, text: String) -> anyhow::Result<Self> {
        let mut settings = Settings::new();
        settings.add_properties(&path.display().to_string(), &text)?;
        let id = ID_KEYS.iter().find_map(|key| settings.text(key, "").trim().parse().ok());
        let id = id.with_context(|| format!("{} has no number as its node.id", path.display()))?;
        Ok(Self { host, id, text, settings })
    }

    /// In the order of their IDs.
    fn read_all(folder: &SecureFolder) -> anyhow::Result<Vec<Self>> {
        let entries = folder.servers().read_dir();
        let mut all = Vec::new();
        for entry in
            entries.context("--dir must be a directory created by \"ottla secure init\"")?.flatten()
        {
            let path = entry.path().join(BROKER_FILE);
            if let Ok(host) = entry.file_name().to_string_lossy().parse()
                && path.exists()
            {
                all.push(Self::parse(host, &path, files::text(&path)?)?);
            }
        }
        all.sort_by_key(|file| file.id);
        Ok(all)
    }
}

pub(crate) fn run(output: Output, arguments: &AddBrokerArguments) -> anyhow::Result<()> {
    let folder = SecureFolder::new(&arguments.common.dir)?;
    let others = BrokerFile::read_all(&folder)?;
    let new = NewBroker::among(&others, arguments)?;
    let (host, dir) = (new.host, folder.server(new.host.as_str()));
    let (path, model_path) =
        (dir.join(BROKER_FILE), folder.server(new.model.host.as_str()).join(BROKER_FILE));
    let written = BrokerFile::parse(host.clone(), &path, new.config()?)?;
    let model_secrets = model_path.with_extension(SECRETS_EXTENSION);
    let secrets = model_secrets.exists().then(|| files::text(&model_secrets)).transpose()?;
    ensure_certificate(arguments, &dir.join(SERVER_KEY_STORE))?;
    if let Some(secrets) = secrets {
        create(&path.with_extension(SECRETS_EXTENSION), &secrets)?;
    }
    create_like(&path, &written.text, &model_path)?;
    for key in new.doubtful_keys(&written.settings) {
        let (key, model) = (printable(key), &new.model.host);
        eprintln!("Warning: check {key} in {}: it may apply only to {model}", path.display());
    }
    if output.json {
        return output.value(&json!({ "dir": dir, "broker": new.id, "rack": new.rack }));
    }
    let key_store = PathBuf::from(written.settings.text("ssl.keystore.location", ""));
    let there = key_store.parent().unwrap_or(&dir);
    let to = if there == dir { "the same path".to_owned() } else { shell_word(there) };
    output.line(format_args!(
        "Created the files of broker {}, with the settings of {}.\n\
         Copy {} to {to} on {host}, and run there:\n  ottla broker --config {}",
        new.id,
        new.model.host,
        shell_word(&dir),
        shell_word(&there.join(BROKER_FILE)),
    ))
}

/// A server that runs a coordinator has its certificate already, and keeps it.
fn ensure_certificate(arguments: &AddBrokerArguments, key_store: &Path) -> anyhow::Result<()> {
    let names: Vec<String> = arguments.host.iter().map(Host::to_string).collect();
    if !key_store.exists() {
        return issue(&arguments.common, Holder::Server(&names), false).map(drop);
    }
    let certified = server_names(key_store)?;
    ensure!(
        names.iter().all(|name| certified.contains(name)),
        "{} is only for {}; replace it first, with \"ottla secure issue --replace\"",
        key_store.display(),
        certified.join(", ")
    );
    eprintln!("Warning: {} exists, and keeps its expiry date", key_store.display());
    Ok(())
}

struct NewBroker<'a> {
    model: &'a BrokerFile,
    host: &'a Host,
    id: i32,
    rack: Option<&'a str>,
}

impl<'a> NewBroker<'a> {
    fn among(others: &'a [BrokerFile], arguments: &'a AddBrokerArguments) -> anyhow::Result<Self> {
        let host = arguments.host.first().context("a server needs a name")?;
        let last =
            others.last().context("the directory has no broker whose config could be copied")?;
        let model = match &arguments.like {
            None => last,
            Some(like) => (others.iter().find(|other| other.host == *like))
                .with_context(|| format!("the directory has no broker on {like}"))?,
        };
        let id = arguments.id.unwrap_or(last.id.saturating_add(1));
        for other in others {
            let is_taken = other.id == id || other.host == *host;
            ensure!(!is_taken, "the directory has broker {} on {} already", other.id, other.host);
            let rack = other.settings.text(RACK_KEY, "");
            if arguments.rack.is_none() && !rack.is_empty() {
                let (id, rack) = (other.id, printable(&rack));
                return Err(misuse(format!("--rack is needed, since broker {id} is in {rack}")));
            }
        }
        Ok(Self { model, host, id, rack: arguments.rack.as_deref() })
    }

    /// Comments, and the lines that need no change, stay as they are.
    fn config(&self) -> anyhow::Result<String> {
        let line_of = |key: &str, value: &str| format!("{key}={}\n", value.replace('\\', "\\\\"));
        let heading = |host: &Host| format!("# The broker on {host}.");
        let model = self.model.text.replace(&heading(&self.model.host), &heading(self.host));
        let mut config = String::new();
        for entry in entries(&model) {
            let mut settings = Settings::new();
            settings.add_properties(BROKER_FILE, &entry)?;
            let key = settings.iter().next().map_or("", |(key, _)| key);
            let (old, new) = (settings.text(key, ""), self.value(key, &settings.text(key, "")));
            if key != RACK_KEY {
                config += &if new == old { entry } else { line_of(key, &new) };
            }
        }
        config.extend(self.rack.map(|rack| format!("\n{}", line_of(RACK_KEY, rack))));
        Ok(config)
    }

    fn value(&self, key: &str, old: &str) -> String {
        let folder = |host: &Host| format!("/servers/{host}/");
        let value = old.replace(&folder(&self.model.host), &folder(self.host));
        let each = |change: &dyn Fn(&str) -> Option<String>| {
            let items = value.split(',').map(|item| change(item.trim()).unwrap_or(item.to_owned()));
            items.collect::<Vec<_>>().join(",")
        };
        match key {
            _ if ID_KEYS.contains(&key) => self.id.to_string(),
            "log.dirs" | "log.dir" => each(&|dir| {
                let parent = dir.strip_suffix(&format!("/broker-{}", self.model.id))?;
                Some(format!("{parent}/broker-{}", self.id))
            }),
            "listeners" | ADVERTISED_KEY | "http.listen" => each(&|item| self.endpoint(key, item)),
            _ => value,
        }
    }

    /// `NAME://HOST:PORT` or `HOST:PORT` on the new server; `None` if it is not the model's.
    fn endpoint(&self, key: &str, old: &str) -> Option<String> {
        let (name, address) = old.split_at(old.find("://").map_or(0, |at| at + "://".len()));
        let port = address.rsplit_once(':')?.1.parse().ok()?;
        let address = address.to_ascii_lowercase();
        if key == "listeners" && address == self.model.host.listen_address(port) {
            return Some(format!("{name}{}", self.host.listen_address(port)));
        }
        let is_models = address == self.model.host.address(port);
        is_models.then(|| format!("{name}{}", self.host.address(port)))
    }

    /// The keys of the new file that still seem to describe the model.
    fn doubtful_keys<'s>(&self, written: &'s Settings) -> Vec<&'s str> {
        let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || ".-_".contains(letter);
        let is_doubtful = |key: &&str| match *key {
            "coordinator.connect" => false,
            "cordoned.log.dirs" => true,
            ADVERTISED_KEY => {
                let old = self.model.settings.list(key, "");
                written.list(key, "").iter().any(|endpoint| old.contains(endpoint))
            }
            _ => (written.text(key, "").split(|letter| !is_in_name(letter)))
                .any(|word| word.eq_ignore_ascii_case(self.model.host.as_str())),
        };
        written.iter().map(|(key, _)| key).filter(is_doubtful).collect()
    }
}

/// The lines of a properties file, each with those that continue it.
fn entries(whole: &str) -> Vec<String> {
    let (mut entries, mut entry) = (Vec::new(), String::new());
    for line in text::lines(whole) {
        let is_comment = entry.is_empty() && line.trim_start().starts_with(['#', '!']);

        entry.extend([line, "\n"]);
        if is_comment || !ends_in_continuation(line) {
            entries.push(std::mem::take(&mut entry));
        }
    }
    entries.push(entry);
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_names_the_model_changes_and_the_rest_of_that_is_reported() {
        let text = "# The broker on one.\r\nnode.id = 1\r\nbroker.rack=a\r\n\
                    log.dirs=/x/servers/one/broker-1,\\\r\n  /broker-11\r\n\
                    advertised.listeners=IN://ONE:9092,OUT://proxy:9094\r\n\
                    coordinator.connect : one:2181\r\nsasl.jaas.config=kafka/one@R\r\nother=none";
        let file = |host: &str, text: &str| {
            BrokerFile::parse(host.parse().unwrap(), Path::new(""), text.to_owned()).unwrap()
        };
        let (model, host) = (file("one", text), "2001:db8::4".parse().unwrap());
        let new = NewBroker { model: &model, host: &host, id: 4, rack: Some("b") };
        let config = new.config().unwrap();
        assert_eq!(
            config,
            "# The broker on 2001:db8::4.\nnode.id=4\n\
             log.dirs=/x/servers/2001:db8::4/broker-4,/broker-11\n\
             advertised.listeners=IN://[2001:db8::4]:9092,OUT://proxy:9094\n\
             coordinator.connect : one:2181\nsasl.jaas.config=kafka/one@R\nother=none\n\n\
             broker.rack=b\n"
        );
        let written = file("four", &config).settings;
        assert_eq!(new.doubtful_keys(&written), [ADVERTISED_KEY, "sasl.jaas.config"]);
    }
}
