//! Clusters from `ottla secure init` and `ottla dev --secure`, used as
//! docs/operate/security.md describes.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use ottla_testing::free_ports;
use ottla_tests::process::{ottla_binary, spawn_logged};
use serde_json::Value;

/// A refusal must come well before the minute that retries would take.
const AT_ONCE: Duration = Duration::from_secs(20);

fn ottla(line: &str) -> Command {
    let mut command = Command::new(ottla_binary().unwrap());
    command.args(line.split(' ')).env("OTTLA_COMMAND_CONFIG", "");
    command.env_remove("OTTLA_BOOTSTRAP_SERVER").env_remove("OTTLA_COORDINATORS");
    command
}

fn run(command: &mut Command, input: &str) -> Output {
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().unwrap();
    // A command that is refused may exit before it reads.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    child.wait_with_output().unwrap()
}

fn done(command: &mut Command, input: &str) -> String {
    let output = run(command, input);
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn assert_refused(command: &mut Command, reason: &str) {
    let began = Instant::now();
    let output = run(command, "record\n");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && message.contains(reason), "{command:?}: {message}");
    assert!(began.elapsed() < AT_ONCE, "{command:?} took {:?}", began.elapsed());
}

/// A server that is killed at the end of its test.
struct Server(Child);

impl Server {
    fn spawn(command: &mut Command) -> Self {
        Self(spawn_logged(command.stdout(Stdio::piped())).unwrap())
    }

    fn logging_to(log: &Path, command: &mut Command) -> Self {
        command.stdout(Stdio::piped()).stderr(std::fs::File::create(log).unwrap());
        Self(command.spawn().unwrap())
    }

    /// Waits for the line that a server prints when it is ready.
    fn ready(&mut self) -> String {
        let mut line = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        assert!(!line.is_empty(), "the server did not start");
        line
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// A file of client properties.
struct Login(PathBuf);

impl Login {
    /// The same cluster, without the login on the coordinators, and with other values for some
    /// keys.
    fn with(&self, name: &str, properties: &str) -> Self {
        let own = std::fs::read_to_string(&self.0).unwrap();
        let is_secret = |line: &&str| {
            ["sasl.jaas.config", "coordinator.user", "coordinator.password"]
                .iter()
                .any(|key| line.starts_with(key))
        };
        let shared: Vec<&str> = own.lines().filter(|line| !is_secret(line)).collect();
        let file = self.0.with_file_name(format!("{name}.properties"));
        std::fs::write(&file, format!("{}\n{properties}\n", shared.join("\n"))).unwrap();
        Self(file)
    }

    fn of(&self, user: &str, password: &str) -> Self {
        self.with(user, &format!("sasl.username={user}\nsasl.password={password}"))
    }

    fn ottla(&self, line: &str) -> Command {
        let mut command = ottla(line);
        command.arg("--command-config").arg(&self.0);
        command
    }

    fn does(&self, line: &str) -> String {
        done(&mut self.ottla(line), "")
    }

    /// `line` begins with the name of a link in `bin`.
    fn tool(&self, bin: &Path, line: &str) -> String {
        let (name, flags) = line.split_once(' ').unwrap();
        let mut command = Command::new(bin.join(name));
        done(command.args(flags.split(' ')).arg("--command-config").arg(&self.0), "")
    }
}

#[test]
#[cfg(target_os = "linux")] // Other systems have one loopback address.
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn three_servers_from_secure_init_serve_only_those_with_a_login_and_rights() {
    let dir = ottla_testing::folder();
    let port = free_ports(3);
    let hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
    let ports = format!("--port {port} --coordinator-port {} --peer-port {}", port + 1, port + 2);
    let mut init = ottla(&format!("secure init --hosts {} {ports} --dir", hosts.join(",")));
    done(init.arg(dir.path()), "");
    assert_refused(&mut init, "nothing is overwritten");
    let file = |host: &str, name: &str| dir.path().join("servers").join(host).join(name);
    let admin = Login(dir.path().join("client.properties"));
    for secret in [dir.path().join("ca.key"), file(hosts[0], "server.pem"), admin.0.clone()] {
        assert_eq!(secret.metadata().unwrap().permissions().mode() & 0o077, 0, "{secret:?}");
    }
    // The certificates in use are renewed ones, which must fit the authority's.
    done(ottla("secure renew --dir").arg(dir.path()), "");
    let start = |command: &str, name: &str| {
        let mut servers = hosts.map(|host| Server::spawn(ottla(command).arg(file(host, name))));
        servers.iter_mut().for_each(|server| drop(server.ready()));
        servers
    };
    let _coordinators = start("coordinator serve --config", "coordinator.properties");
    let _brokers = start("broker --config", "broker.properties");

    let created: Value =
        serde_json::from_str(&admin.does("users set alice --generate --json")).unwrap();
    let alice = admin.of("alice", created["password"].as_str().unwrap());
    admin.does("topics create orders -p 3 -r 3");
    assert_refused(&mut alice.ottla("produce orders"), "ottla acls add");
    assert_refused(&mut alice.ottla("consume orders -f -e"), "ottla acls add");
    assert_refused(&mut alice.ottla("users set eve --generate"), "ottla acls add");
    assert!(admin.does("acls explain alice write topic:orders").starts_with("Denied"));

    admin.does("acls add alice --producer --consumer --topic orders --group shop");
    let explained = admin.does("acls explain alice write topic:orders");
    assert!(explained.starts_with("Allowed: Allow User:alice to Write"), "{explained}");
    assert!(admin.does("acls explain admin alter cluster").contains("super.users"));
    done(&mut alice.ottla("produce orders"), "one\n");
    assert_eq!(alice.does("consume orders -f -n 1 --group shop"), "one\n");
    assert_refused(&mut alice.ottla("consume orders -f -n 1 --group other"), "ottla acls add");

    assert_refused(&mut admin.of("mallory", "guess").ottla("topics list"), "password");
    for words in ["expects TLS", "--command-config"] {
        assert_refused(&mut ottla(&format!("topics list -b 127.0.0.1:{port}")), words);
    }
    let anonymous = admin.with("anonymous", "security.protocol=SSL");
    assert_refused(&mut anonymous.ottla("topics list"), "SASL");
    assert_refused(&mut anonymous.ottla("coordinator get /cluster/inter_broker_secret"), "");
    assert_eq!(admin.does("coordinator status --json").lines().count(), 3);

    let mut add = ottla("secure add-broker --host 127.0.0.4 --dir");
    done(add.arg(dir.path()), "");
    assert_refused(&mut add, "has broker 4 on 127.0.0.4 already");
    let config = file("127.0.0.4", "broker.properties");
    assert_eq!(config.metadata().unwrap().permissions().mode() & 0o077, 0);
    let mut fourth = Server::spawn(ottla("broker --config").arg(config));
    fourth.ready();
    admin.does("cluster health --wait --brokers 4");

    admin.does("acls remove alice --yes");
    assert_refused(&mut alice.ottla("produce orders"), "ottla acls add");
    admin.does("users delete alice");
    assert_refused(&mut alice.ottla("topics list"), "password");
}

/// `ottla dev` on free ports, and its administrator.
fn dev(dir: &Path, flags: &str) -> (Server, Login) {
    ready_dev(Server::spawn(&mut dev_command(dir, flags)))
}

fn dev_command(dir: &Path, flags: &str) -> Command {
    let mut command = ottla(&format!("dev --json --port 0 --coordinator-port 0 {flags}--dir"));
    command.arg(dir);
    command
}

fn ready_dev(mut server: Server) -> (Server, Login) {
    let ready: Value = serde_json::from_str(&server.ready()).unwrap();
    (server, Login(ready["command_config"].as_str().unwrap().into()))
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn roles_give_rights_and_travel_in_the_file_of_apply() {
    let dir = ottla_testing::folder();
    let (_server, admin) = dev(dir.path(), "--secure ");
    done(&mut admin.ottla("users set bob --password-stdin"), "secret\n");
    admin.does("topics create orders");
    let grant = "acls add Role:shop --producer --topic orders";
    // Without roles it names a user, as in release 0.1.0.
    let added = run(&mut admin.ottla(grant), "");
    let warning = String::from_utf8_lossy(&added.stderr);
    assert!(added.status.success() && warning.contains("the name of a user"), "{warning}");
    assert_refused(&mut admin.ottla(&grant.replace("Role", "Group")), "groups.claim.names");
    let warning = |line: &str| String::from_utf8(run(&mut admin.ottla(line), "").stderr).unwrap();
    for line in ["roles create shop bob", "acls list Role:shop"] {
        assert!(warning(line).contains("not for the role"), "{line}");
    }
    assert!(admin.does("acls remove Role:shop --yes").contains("User:Role:shop"));
    assert_eq!(admin.does("roles create temps Group:t"), "Created role temps (1 member)\n");
    let denial = "acls add Role:temps --deny --operation read --topic orders";
    assert!(warning(denial).contains("do not count as members"));
    assert!(warning("roles add temps carol,dave").contains("the name of one user"));
    assert_refused(&mut admin.ottla(&grant.replace("shop", "shoq")), "ottla roles create");
    admin.does(grant);
    done(&mut admin.of("bob", "secret").ottla("produce orders"), "one\n");
    let explain = || admin.does("acls explain bob write topic:orders");
    assert!(explain().starts_with("Allowed: Allow Role:shop to Write"), "{}", explain());

    let of_subject = admin.does("acls explain bob write topic:/subjects/orders-value");
    assert_eq!(of_subject, explain());

    let file = admin.does("export");
    assert!(file.contains("roles:\n  shop: [bob]\n"), "{file}");
    let apply = |file: &str| done(&mut admin.ottla("apply - --prune"), file);
    assert!(apply(&file).starts_with("No changes"));
    admin.does("users delete bob");
    let listed = admin.does("roles list --json");
    let listed: Value = serde_json::from_str(listed.lines().next().unwrap()).unwrap();
    assert_eq!(listed["deleted_users"][0], "bob", "{listed}");
    assert!(admin.does("export").contains("shop: [] # Left out: the deleted users \"bob\""));
    let refused = run(&mut admin.ottla("apply -"), &file);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("was deleted while"), "{refused:?}");
    assert!(explain().starts_with("Denied"));

    assert_refused(&mut admin.ottla("roles delete shop"), "Remove them first");
    let applied = apply(&file.replace("shop", "till"));
    assert!(
        applied.contains("+ role \"till\"") && applied.contains("- role \"shop\""),
        "{applied}"
    );
    assert!(explain().starts_with("Allowed: Allow Role:till"));
    admin.does("roles remove till bob");
    assert!(explain().starts_with("Denied"));
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn a_secure_dev_cluster_keeps_its_users_and_tokens_and_stays_secure() {
    let dir = ottla_testing::folder();
    let (server, admin) = dev(dir.path(), "--secure ");
    done(&mut admin.ottla("users set bob --password-stdin"), "two words\n");
    let token = admin.of("bob", "two words").does("tokens create");
    drop(server);

    let (_server, admin) = dev(dir.path(), "");
    let users = done(ottla("users list").env("OTTLA_COMMAND_CONFIG", &admin.0), "");
    assert!(users.contains("admin") && users.contains("bob"), "{users}");
    let (bob, with_token) = (admin.of("bob", "two words"), admin.with("token", &token));
    with_token.does("topics list");
    assert_refused(&mut with_token.ottla("tokens create"), "not with a token");
    let listed: Value = serde_json::from_str(&bob.does("tokens list --json")).unwrap();
    assert_eq!(listed["owner"], "User:bob");
    let id = listed["id"].as_str().unwrap();
    bob.does(&format!("tokens renew {id}"));
    bob.does(&format!("tokens expire {id}"));
    assert_refused(&mut with_token.ottla("topics list"), "password");

    // Changing one's own password takes two requests, which must both pass.
    done(&mut admin.ottla("users set admin --password-stdin"), "changed\n");
    assert_refused(&mut admin.ottla("users list"), "password");
    admin.of("admin", "changed").does("users list");
}

#[test]
fn cve_2026_33558_the_most_detailed_log_holds_no_secret() {
    let dir = ottla_testing::folder();
    let (data, log) = (dir.path().join("data"), dir.path().join("log"));
    let mut command = dev_command(&data, "--secure ");
    let (server, admin) = ready_dev(Server::logging_to(&log, command.env("OTTLA_LOG", "trace")));
    done(&mut admin.ottla("users set bob --password-stdin"), "right-password\n");
    assert_refused(&mut admin.of("bob", "wrong-password").ottla("topics list"), "password");
    let token = admin.of("bob", "right-password").does("tokens create");
    admin.with("token", &token).does("topics list");
    let stored = admin.does("coordinator get /config/users/bob");
    drop(server);

    let read = |path: PathBuf| std::fs::read_to_string(path).unwrap();
    let (log, generated) = (read(log), read(data.join("secure/secrets.properties")));
    assert!(log.contains("client authenticated") && log.contains("wrong password"), "{log}");
    let mut secrets = vec!["right-password", "wrong-password"];
    secrets.extend(generated.lines().map(|line| line.split_once('=').unwrap().1));
    for (text, key) in [(&token, "password="), (&stored, "stored_key="), (&stored, "server_key=")] {
        let value = text.split_once(key).unwrap().1.trim_start_matches('"');
        secrets.push(&value[..20]);
    }
    for secret in secrets {
        // Bytes may be logged as a list of numbers.
        let numbers = format!("{:?}", secret.as_bytes());
        assert!(
            !log.contains(secret) && !log.contains(numbers.trim_matches(['[', ']'])),
            "{secret}"
        );
    }
}

#[test]
fn repeated_failed_logins_do_not_each_log_a_warning() {
    const ATTEMPTS: usize = 8;
    let dir = ottla_testing::folder();
    let log = dir.path().join("log");
    let mut command = dev_command(&dir.path().join("data"), "--secure ");
    let (_server, admin) = ready_dev(Server::logging_to(&log, command.env("OTTLA_LOG", "warn")));
    for _ in 0..ATTEMPTS {
        assert_refused(&mut admin.of("bob", "guess").ottla("topics list"), "password");
    }
    let warnings = std::fs::read_to_string(log).unwrap().matches("login failed").count();
    assert!((1..ATTEMPTS - 1).contains(&warnings), "{warnings}");
}

#[test]
fn the_status_says_when_it_cannot_read_whether_a_broker_is_drained() {
    let dir = ottla_testing::folder();
    let (_server, admin) = dev(dir.path(), "--secure ");
    done(&mut admin.ottla("users set bob --password-stdin"), "secret\n");
    admin.does("acls add bob --operation describe --cluster");
    let output = run(&mut admin.of("bob", "secret").ottla("cluster status"), "");
    let warning = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && warning.contains("cannot tell if broker 1"), "{warning}");
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn every_benchmark_logs_in() {
    let dir = ottla_testing::folder();
    let (_server, admin) = dev(dir.path(), "--secure ");
    admin.does("bench produce t -n 10");
    admin.does("bench consume t -n 10");
    admin.does("bench produce many -n 600 --batch-size 2000");
    assert!(admin.does("bench consume many --in-flight 4").starts_with("600 records in "));
    admin.does("bench latency t -n 10");
    assert!(admin.does("bench connect -n 20").starts_with("20 connections in "));
    admin.does("bench groups -g 1 -m 2 -r 1 -s 1 --protocol consumer --rebalances 0");
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn kafkas_tools_manage_credentials_acls_and_tokens() {
    let dir = ottla_testing::folder();
    let (_server, admin) = dev(&dir.path().join("data"), "--secure ");
    let bin = dir.path().join("bin");
    done(ottla("kafka-links").arg(&bin), "");
    let tool = |line: &str| admin.tool(&bin, line);

    tool("kafka-configs.sh --alter --user carol --add-config SCRAM-SHA-512=[password=secret]");
    assert_eq!(
        tool("kafka-configs.sh --describe --entity-type users --entity-name carol"),
        "SCRAM credential configs for user-principal 'carol' are SCRAM-SHA-512=iterations=4096\n"
    );
    tool("kafka-topics.sh --create --topic logs-1");
    let carol = admin.of("carol", "secret");
    assert_eq!(carol.tool(&bin, "kafka-topics.sh --list").trim(), "");
    let acl = "--allow-principal User:carol --operation Describe --topic logs- \
        --resource-pattern-type prefixed";
    tool(&format!("kafka-acls.sh --add {acl}"));
    assert_eq!(
        tool("kafka-acls.sh --list"),
        "Current ACLs for resource `ResourcePattern(resourceType=TOPIC, name=logs-, \
         patternType=PREFIXED)`:\n\t(principal=User:carol, host=*, operation=DESCRIBE, \
         permissionType=ALLOW)\n\n"
    );
    assert_eq!(carol.tool(&bin, "kafka-topics.sh --list"), "logs-1\n");
    tool(&format!("kafka-acls.sh --remove --force {acl}"));
    assert_eq!(tool("kafka-acls.sh --list"), "");

    let created = tool("kafka-delegation-tokens.sh --create --max-life-time-period -1");
    let hmac = created.lines().last().unwrap().split_whitespace().nth(1).unwrap();
    tool(&format!("kafka-delegation-tokens.sh --renew --renew-time-period -1 --hmac {hmac}"));
    assert!(tool("kafka-delegation-tokens.sh --describe").contains("Total number of tokens : 1"));
    tool(&format!("kafka-delegation-tokens.sh --expire --expiry-time-period -1 --hmac {hmac}"));
    tool("kafka-configs.sh --alter --user carol --delete-config SCRAM-SHA-512");
    assert_eq!(tool("kafka-configs.sh --describe --user carol"), "");
}

#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn acls_and_explain_read_a_name_as_the_broker_does() {
    let dir = ottla_testing::folder();
    let (_server, admin) = dev(dir.path(), "--secure ");
    done(&mut admin.ottla("users set team:bob --password-stdin"), "secret\n");
    let bob = admin.of("team:bob", "secret");
    admin.does("acls add * --operation describe --topic *");
    admin.does("acls add team:bob --operation create --cluster");
    assert!(admin.does("acls explain team:bob create topic:orders").starts_with("Allowed"));
    bob.does("topics create orders");
    admin.does("acls add team:bob --deny --operation describe --topic orders");
    assert!(admin.does("acls explain team:bob describe topic:orders").starts_with("Denied"));
    assert!(!bob.does("topics list").contains("orders"));
}

#[test]
fn the_inter_broker_secret_is_replaced_by_a_command() {
    let dir = ottla_testing::folder();
    let (_server, admin) = dev(dir.path(), "--secure ");
    let secret = || admin.does("coordinator get /cluster/inter_broker_secret");
    let before = secret();
    admin.does("coordinator rotate-secret");
    assert_ne!(secret(), before);
}
