//! Faults must never reach a production broker. A broker gets an interceptor only as an argument of
//! `Broker::start_on`, so these tests check who has one, and who can start that code.

use super::{Source, read, report, repository_files, sources};

const TEST_CLUSTER: &str = "deploy/cli/test_cluster/";

/// Code without white space, and the only files of the product that may contain it.
const CONFINED: [(&str, &[&str]); 8] = [
    ("Interceptorfor", &[TEST_CLUSTER]),
    ("Broker::start_on(", &[TEST_CLUSTER]),
    // The broker only passes the interceptor on, from its start to its dispatch.
    (
        "Interceptor",
        &[
            TEST_CLUSTER,
            "broker/src/broker.rs",
            "broker/src/broker/listeners.rs",
            "broker/src/handlers.rs",
            "broker/src/handlers/interception.rs",
        ],
    ),
    ("Forced{", &[TEST_CLUSTER, "broker/src/handlers/shared/forced.rs"]),
    ("ottla_test_cluster", &["deploy/cli/src/commands/dev/test_mode.rs"]),
    ("test_mode::run(", &["deploy/cli/src/commands/dev.rs"]),
    ("TestFolder{", &["deploy/cli/test_cluster/src/folder.rs"]),
    ("TestFolder::create()", &["deploy/cli/test_cluster/src/lib.rs"]),
];

/// What the test cluster must not call: it would learn of directories or clusters that last.
const NOT_IN_TEST_CLUSTER: [&str; 4] = ["add_environment(", "add_file(", "Variables::", "env::var"];

/// Where it reads its one variable, `TMPDIR`.
const TMPDIR: &str = "letis_named=std::env::var_os(";

fn dense(source: &Source) -> String {
    source.product.split_whitespace().collect()
}

fn product() -> impl Iterator<Item = &'static Source> {
    sources().iter().filter(|source| !source.is_test && !source.path.starts_with("tests/"))
}

#[test]
fn only_the_test_cluster_gives_a_broker_an_interceptor() {
    let mut problems = Vec::new();
    let files: Vec<_> = product().map(|source| (&source.path, dense(source))).collect();
    for (pattern, allowed) in CONFINED {
        let users: Vec<_> = files.iter().filter(|(_, code)| code.contains(pattern)).collect();
        if users.is_empty() {
            problems.push(format!("{pattern:?} is nowhere: adapt {}", file!()));
        }
        for (path, _) in users {
            if !allowed.iter().any(|start| path.starts_with(start)) {
                problems.push(format!("{path}: {pattern:?} belongs only in {allowed:?}"));
            }
        }
    }
    let broker = files.iter().find(|(path, _)| *path == "broker/src/broker.rs");
    let starts = broker.map(|(_, code)| code.split("Self::start_on(").skip(1).collect::<Vec<_>>());
    let has_none = |call: &&str| call.starts_with("config,FileSystem::real(),None,");
    if !starts.is_some_and(|starts| !starts.is_empty() && starts.iter().all(has_none)) {
        problems.push("broker/src/broker.rs: Broker::start must pass no interceptor".to_owned());
    }
    for step in ["Self::try_start(", "Self::start_with("] {
        if broker.is_none_or(|(_, code)| code.matches(step).count() != 1) {
            problems.push(format!("broker/src/broker.rs: only start_on may lead to {step}"));
        }
    }
    report(problems);
}

#[test]
fn only_the_command_line_links_the_test_cluster() {
    let mut users = repository_files();
    users.retain(|path| path.ends_with("/Cargo.toml") && !path.starts_with(TEST_CLUSTER));
    users.retain(|path| read(path).contains("ottla-test-cluster"));
    assert_eq!(users, ["deploy/cli/Cargo.toml"]);
}

#[test]
fn the_test_cluster_takes_no_config_from_files_or_variables() {
    let mut problems = Vec::new();
    for source in product().filter(|source| source.path.starts_with(TEST_CLUSTER)) {
        let code = dense(source).replace(TMPDIR, "");
        for pattern in NOT_IN_TEST_CLUSTER.iter().filter(|pattern| code.contains(**pattern)) {
            problems.push(format!("{}: {pattern:?} could lead to lasting data", source.path));
        }
    }
    report(problems);
}
