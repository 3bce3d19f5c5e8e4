//! The manual's recipes for Entra, Okta, Auth0 and Kubernetes, each against a mock of its provider.

mod mock;

use std::sync::Arc;

use ottla_common::config::Settings;
use ottla_common::kafka_client::{ClientError, ClientOptions, Connection, SaslLogin};
use ottla_common::oidc::{IdentityProvider, OidcError, SignOn};
use ottla_testing::free_address;
use ottla_tests::process::DevProcess;
use serde_json::Value;

use self::mock::{Mock, TokenCase, Verdict};
use super::provider::config;
use super::{assert_says, until};

const MANUAL: &str = include_str!("../../../docs/operate/identity-providers.md");

/// The blocks of properties under a heading, with the mock in the provider's place.
fn recipe(section: &str, mock: &Mock) -> Vec<String> {
    let text = MANUAL.split("\n## ").find(|text| text.starts_with(section)).unwrap();
    let blocks = text.split("```properties\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.map(|block| block.replace(&mock.facts.origin, &mock.origin)).collect()
}

fn service(url: &str) -> SaslLogin {
    let mut settings = Settings::new();
    let text = format!(
        "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url={url}\n\
         sasl.oauthbearer.client.id=billing\nsasl.oauthbearer.client.secret=hush"
    );
    settings.add_properties("client.properties", &text).unwrap();
    SaslLogin::from_properties(&settings).unwrap()
}

/// A broker that follows a recipe. Its second listener also has the names for services.
struct Broker {
    addresses: [String; 2],
    _dev: DevProcess,
    folder: tempfile::TempDir,
}

impl Broker {
    fn start(mock: &Mock) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().to_str().unwrap();
        std::fs::write(folder.path().join("token"), "of-the-pod\n").unwrap();
        let [open, usual, named] = [(); 3].map(|()| free_address());
        let settings = format!(
            "listeners=PLAINTEXT://{open},USUAL://{usual},NAMED://{named}\n\
             listener.security.protocol.map=\
             PLAINTEXT:PLAINTEXT,USUAL:SASL_PLAINTEXT,NAMED:SASL_PLAINTEXT\n\
             sasl.enabled.mechanisms=OAUTHBEARER\n\
             audit.log.file={path}/audit.log\naudit.log.events=login,login_failure\n{}{}",
            recipe(&mock.facts.section, mock)[0]
                .replace("/var/run/secrets/kubernetes.io/serviceaccount", path),
            recipe("Names for services", mock)[0]
                .replace("service_name", "azp")
                .replace("sasl.", "listener.name.named.sasl."),
        );
        // The mock has no TLS.
        let settings = settings.lines().filter(|line| !line.contains("ca.location"));
        let mut flags = vec!["--no-console", "--no-registry"];
        flags.extend(settings.flat_map(|line| ["--config", line]));
        let dev = DevProcess::start(&folder.path().join("dev"), &flags).unwrap();
        Self { addresses: [usual, named], _dev: dev, folder }
    }

    async fn connect(&self, listener: usize, login: SaslLogin) -> Result<(), ClientError> {
        let mut options = ClientOptions::default();
        options.security.sasl = Some(login);
        Connection::connect(&self.addresses[listener], &options).await.map(drop)
    }

    /// The user, or the reason for the refusal, from the audit log.
    async fn judge(&self, listener: usize, login: SaslLogin) -> Result<String, String> {
        let events = || -> Vec<Value> {
            let log = std::fs::read_to_string(self.folder.path().join("audit.log")).unwrap();
            assert!(!log.contains("eyJ") && !log.contains("of-the-pod"), "{log}");
            let lines = log.lines().filter(|line| line.contains("OAUTHBEARER"));
            lines.filter_map(|line| serde_json::from_str(line).ok()).collect()
        };
        let count = events().len();
        let connected = self.connect(listener, login).await;
        assert!(!connected.as_ref().is_err_and(ClientError::is_retriable), "{connected:?}");
        until("the login is audited", async || events().len() > count).await;
        let text = |name: &str| events()[count][name].as_str().unwrap().to_owned();
        connected.map(|()| text("principal").replace("User:", "")).map_err(|_| text("reason"))
    }
}

async fn check_tokens(mock: &Mock, broker: &Broker) {
    let file = broker.folder.path().join("presented");
    let judge = async |case: &TokenCase| {
        std::fs::write(&file, mock.token(case)).unwrap();
        broker.judge(case.uses_fallback.into(), service(&format!("file:{}", file.display()))).await
    };
    assert_eq!(judge(&TokenCase::default()).await.as_ref(), Ok(&mock.facts.user));
    for case in &mock.facts.tokens {
        let judged = judge(case).await;
        assert_eq!(judged.as_ref().ok(), case.user.as_ref(), "{case:?}: {judged:?}");
        case.refusal.iter().for_each(|part| assert_says(judged.as_ref().unwrap_err(), part));
    }
}

/// A person's login outlives its first token, and each error means the same to people and services.
async fn check_clients(mock: &Mock, broker: &Broker, provider: Arc<IdentityProvider>) {
    let mut device = provider.begin_device_login().await.unwrap();
    let tokens = provider.poll_device_login(&mut device).await.unwrap().unwrap();
    let session = || SignOn::in_memory(provider.clone(), tokens.clone());
    until("the first token expires", async || session().is_expired()).await;
    let person = SaslLogin::of_person(session(), String::new());
    assert_eq!(broker.judge(0, person).await.as_ref(), Ok(&mock.facts.user));

    for case in &mock.facts.errors {
        *mock.failure.lock() = Some(case.clone());
        let mut device = provider.begin_device_login().await.unwrap();
        let polled = provider.poll_device_login(&mut device).await;
        assert_eq!(polled.is_err(), case.verdict == Verdict::Refusal, "{case:?}");
        let of_person = session().prepare().await.unwrap_err();
        let token_url = format!("{}/token", mock.origin);
        let of_service = broker.connect(0, service(&token_url)).await.unwrap_err();
        let are_outages =
            [matches!(of_person, OidcError::Unavailable(_)), of_service.is_retriable()];
        if case.verdict != Verdict::Pending {
            assert_eq!(are_outages, [case.verdict == Verdict::Outage; 2], "{case:?}");
            assert_says(of_person, &case.says);
            assert_says(of_service, &case.says);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_recipe_works_with_its_providers_tokens_and_errors() {
    let mut row = 0;
    while let Some(mock) = Mock::start(row).await {
        let broker = Broker::start(&mock);
        check_tokens(&mock, &broker).await;
        match recipe(&mock.facts.section, &mock).get(1) {
            Some(properties) => {
                let provider = Arc::new(IdentityProvider::new(config(properties).unwrap()));
                check_clients(&mock, &broker, provider).await;
            }
            None => assert!(mock.facts.errors.is_empty(), "the recipe has no client"),
        }
        row += 1;
    }
    assert_eq!(row, 4);
}
