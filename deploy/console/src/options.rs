//! What the command line decides for a console.

use std::sync::Arc;

use ottla_client::cluster::ClusterOptions;
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::kafka_client::SaslLogin;
use ottla_common::oidc::IdentityProvider;
use ottla_common::tls::Acceptor;
use ottla_operations::connect::ConnectClient;
use ottla_operations::registry::RegistryClient;

/// Makes the client of a schema registry, for the user who has logged in or for everybody.
pub type RegistryFor =
    Box<dyn Fn(Option<&SaslLogin>) -> Result<RegistryClient, String> + Send + Sync>;

pub struct ConsoleOptions {
    pub bootstrap_servers: Vec<String>,
    pub cluster: ClusterOptions,
    /// Whether people log in. Their names and passwords then replace those in `cluster`, whose
    /// mechanism must be PLAIN or SCRAM.
    pub requires_login: bool,
    /// If set, people log in there instead, and their tokens replace the login in `cluster`.
    pub identity_provider: Option<Arc<IdentityProvider>>,
    pub allows_changes: bool,
    /// The names under which browsers may reach the console, besides its addresses and `localhost`.
    pub hosts: Vec<String>,
    pub tls: Option<Acceptor>,
    /// Empty if they are unknown.
    pub coordinators: Vec<String>,
    /// Must carry no identity if `requires_login` is set.
    pub coordinator_login: CoordinatorLogin,
    /// `None` uses the cluster's own registry, if it has one.
    pub registry: Option<RegistryFor>,
    /// The workers of Kafka Connect, with the console's own login to them.
    pub connect: Option<ConnectClient>,
    /// Whether to collect history before the first visit. It takes a console without logins.
    pub polls_always: bool,
}
