//! A provider and a cluster that trusts it, with `ottla` commands whose output goes into files.

use std::fs::File;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use ottla_testing::free_ports;
use ottla_tests::process::{DevProcess, ottla_binary, printed, run};

use super::provider::Provider;
use super::until;

pub(crate) struct Site {
    pub provider: Arc<Provider>,
    /// The listener without a login, for the administrator.
    pub open_address: String,
    pub address: String,
    _dev: DevProcess,
    pub folder: tempfile::TempDir,
}

/// A command in the background. It is killed when this is dropped.
pub(crate) struct Running {
    pub child: Child,
    output: tempfile::NamedTempFile,
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Running {
    /// Its standard output and its log so far.
    pub(crate) fn output(&self) -> String {
        std::fs::read_to_string(self.output.path()).unwrap()
    }

    pub(crate) async fn until_printed(&mut self, text: &str) {
        until(text, async || {
            self.child.try_wait().unwrap().is_some() || self.output().contains(text)
        })
        .await;
        super::assert_says(self.output(), text);
    }
}

impl Site {
    /// Alice may read the topic `orders`, and not `salaries`. The profile names the provider.
    pub(crate) async fn start() -> Self {
        Self::trusting(Provider::start().await)
    }

    pub(crate) fn trusting(provider: Arc<Provider>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let port = free_ports(2);
        let [open_address, address] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
        let issuer = &provider.issuer;
        let settings = [
            &*format!("listeners=PLAINTEXT://{open_address},SASL_PLAINTEXT://{address}"),
            "sasl.enabled.mechanisms=OAUTHBEARER,SCRAM-SHA-256,SCRAM-SHA-512",
            &format!("sasl.oauthbearer.jwks.endpoint.url={issuer}/keys"),
            &format!("sasl.oauthbearer.expected.issuer={issuer}"),
            "sasl.oauthbearer.expected.audience=brokers",
            "sasl.oauthbearer.sub.claim.name=preferred_username",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
        ]
        .map(|setting| format!("--config={setting}"));
        let mut flags = vec!["--no-console", "--no-registry"];
        flags.extend(settings.iter().map(String::as_str));
        let dev = DevProcess::start(&folder.path().join("dev"), &flags).unwrap();
        let site = Self { provider, open_address, address, _dev: dev, folder };
        site.administer("topics create orders --partitions 1", "");
        site.administer("topics create salaries --partitions 1", "");
        site.administer("acls add alice --operation read --topic orders", "");
        site.set_profile(&site.provider.properties());
        site
    }

    pub(crate) fn set_profile(&self, login: &str) {
        let (folder, address) = (self.folder.path().join("ottla"), &self.address);
        std::fs::create_dir_all(&folder).unwrap();
        let text =
            format!("bootstrap.servers={address}\nsecurity.protocol=SASL_PLAINTEXT\n{login}");
        std::fs::write(folder.join("client.properties"), text).unwrap();
    }

    pub(crate) fn ottla(&self, line: &str) -> Command {
        let mut command = Command::new(ottla_binary().unwrap());
        command.args(line.split(' ')).env("XDG_CONFIG_HOME", self.folder.path());
        for name in ["PROFILE", "COMMAND_CONFIG", "BOOTSTRAP_SERVER", "COORDINATORS"] {
            command.env_remove(format!("OTTLA_{name}"));
        }
        command
    }

    pub(crate) fn administer(&self, line: &str, input: &str) {
        let mut command = self.ottla(line);
        command.args(["-b", &self.open_address]).env("OTTLA_COMMAND_CONFIG", "");
        printed(&run(command, input).unwrap()).unwrap();
    }

    pub(crate) fn spawn(&self, line: &str) -> Running {
        let output = tempfile::NamedTempFile::new().unwrap();
        let file = || File::options().append(true).open(output.path()).unwrap();
        let child = self.ottla(line).stdin(Stdio::null()).stdout(file()).stderr(file()).spawn();
        Running { child: child.unwrap(), output }
    }

    /// Waits until the token endpoint has had so many more requests.
    pub(crate) async fn until_asked(&self, count: usize) {
        let requests = || self.provider.state.lock().requests;
        let goal = requests() + count;
        until("the provider is asked", async || requests() >= goal).await;
    }
}
