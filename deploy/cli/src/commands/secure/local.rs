//! The security of `ottla dev --secure`: the settings of `ottla secure init`, for servers on
//! loopback whose ports may differ with each start.

use std::path::{Path, PathBuf};

use ottla_common::config::Settings;

use super::authority::Holder;
use super::folder::{
    CA_CERTIFICATE, CLIENT_PROPERTIES, KCAT_PROPERTIES, SERVER_KEY_STORE, SecureFolder, create,
    replace,
};
use super::texts::{Addresses, ClusterSecrets};
use super::{CERTIFICATE_DAYS, init};

const FOLDER: &str = "secure";
const SECRETS_FILE: &str = "secrets.properties";

#[derive(Debug)]
pub(crate) struct LocalSecurity {
    folder: SecureFolder,
    secrets: ClusterSecrets,
}

impl LocalSecurity {
    /// Whether the cluster in this data folder has been started with `--secure`.
    pub(crate) fn exists(data_dir: &Path) -> bool {
        data_dir.join(FOLDER).join(SECRETS_FILE).exists()
    }

    /// Creates the authority and the secrets on first use, and a new certificate each time.
    pub(crate) fn open(data_dir: &Path) -> anyhow::Result<Self> {
        let folder = SecureFolder::new(&data_dir.join(FOLDER))?;
        let authority = match folder.file(CA_CERTIFICATE).exists() {
            true => folder.authority()?,
            false => folder.create_authority()?,
        };
        if !Self::exists(data_dir) {
            create(&folder.file(SECRETS_FILE), &ClusterSecrets::generate()?.to_properties())?;
        }
        let mut settings = Settings::new();
        settings.add_file(&folder.file(SECRETS_FILE))?;
        let names = ["127.0.0.1", "localhost"].map(str::to_owned);
        let issued = authority.issue(Holder::Server(&names), CERTIFICATE_DAYS)?;
        replace(&folder.file(SERVER_KEY_STORE), &issued.key_store)?;
        Ok(Self { folder, secrets: ClusterSecrets::from_settings(&settings)? })
    }

    pub(crate) fn coordinator_properties(&self) -> anyhow::Result<String> {
        self.secrets.coordinator(self.folder.root())
    }

    pub(crate) fn broker_properties(&self) -> anyhow::Result<String> {
        self.secrets.broker(self.folder.root())
    }

    /// Writes the administrator's files, and returns the one for `--command-config`.
    pub(crate) fn write_client_files(&self, addresses: &Addresses) -> anyhow::Result<PathBuf> {
        let Self { folder, secrets } = self;
        replace(&folder.file(KCAT_PROPERTIES), &secrets.kcat(folder.root(), addresses)?)?;
        replace(&folder.file(CLIENT_PROPERTIES), &secrets.client(folder.root(), addresses)?)?;
        Ok(folder.file(CLIENT_PROPERTIES))
    }

    pub(crate) fn first_steps(&self) -> String {
        let secrets = self.folder.file(SECRETS_FILE);
        let steps = init::first_steps(&self.folder);
        format!("{steps}\nMetrics need the bearer token in {}.", secrets.display())
    }
}
