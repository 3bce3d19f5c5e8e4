//! Runs `ottla dev` under a low limit on open files. A log has three files for each segment, so the
//! broker must raise its soft limit and close idle files to serve many partitions.

use std::path::{Path, PathBuf};
use std::process::Command;

use ottla_common::platform::platform;
use ottla_protocol::messages::api_versions::ApiVersionsRequest;
use ottla_protocol::messages::create_topics::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::request::CreatableTopic;
use ottla_tests::process::{DevProcess, ottla_binary, printed, run};
use ottla_tests::raw::RawClient;

/// Writes a script that runs `ottla` after it has set the limits with `ulimit`.
fn with_limits(folder: &Path, limits: &str) -> PathBuf {
    let program = folder.join("ottla-with-limits");
    let ottla = ottla_binary().unwrap();
    let script = format!("#!/bin/sh\n{limits}\nexec '{}' \"$@\"\n", ottla.display());
    // Written by another process. The child of another test could inherit a descriptor of this one,
    // and a file that is open for writing cannot be run.
    let mut write = Command::new("sh");
    write.args(["-c", r#"cat >"$0" && chmod +x "$0""#]).arg(&program);
    printed(&run(write, &script).unwrap()).unwrap();
    program
}

#[test]
fn the_soft_limit_is_raised_to_the_hard_limit() {
    let dir = tempfile::tempdir().unwrap();
    let program = with_limits(dir.path(), "ulimit -Sn 200");
    let dev = DevProcess::start_by(&program, &dir.path().join("data"), &[]).unwrap();
    if let Some(limits) = platform().read_proc(&format!("{}/limits", dev.pid())) {
        let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
        let (soft, hard) = files.trim().split_once(char::is_whitespace).unwrap();
        assert_eq!(hard.split_whitespace().next(), Some(soft));
    }
    let ottla =
        |arguments: &[&str], input: &str| printed(&dev.ottla(arguments, input).unwrap()).unwrap();
    ottla(&["topics", "create", "many", "-p", "300"], "");
    let described = ottla(&["topics", "describe", "many", "--json"], "");
    assert_eq!(described.matches("\"leader\":1").count(), 300, "{described}");
    ottla(&["produce", "many", "-p", "299"], "there is room\n");
}

/// In page-cache mode, writes do not wait for the disk, and a file whose data is not on the disk
/// yet stays open. The broker must flush logs so that it can close their files.
#[test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
fn more_partitions_can_be_written_than_files_can_be_open() {
    let dir = tempfile::tempdir().unwrap();
    let program = with_limits(dir.path(), "ulimit -n 300");
    let mut dev = DevProcess::start_by(&program, &dir.path().join("data"), &[]).unwrap();
    let ottla = |dev: &DevProcess, arguments: &[&str], input: &str| {
        printed(&dev.ottla(arguments, input).unwrap()).unwrap()
    };
    let durability = "acks.all.durability=page-cache";
    ottla(&dev, &["topics", "create", "many", "-p", "400", "--config", durability], "");
    let records: Vec<String> = (1000..5000).map(|number| format!("{number}:{number}")).collect();
    ottla(&dev, &["produce", "many", "-K", ":"], &records.join("\n"));
    let described = ottla(&dev, &["topics", "describe", "many", "--json"], "");
    assert_eq!(described.matches("\"leader\":1").count(), 400, "{described}");
    dev.kill().unwrap();
    dev.restart().unwrap();
    let read = ottla(&dev, &["consume", "many", "-f", "-e"], "");
    let mut read: Vec<&str> = read.lines().collect();
    read.sort_unstable();
    assert_eq!(read, (1000..5000).map(|number| number.to_string()).collect::<Vec<_>>());
}

/// Running out of file descriptors is not a disk failure, so old and new topics must still work
/// afterwards. The broker closes idle files, so it may never reach the limit here; the unit tests
/// in `broker/storage/src/tests/open_files.rs` inject the error.
#[test]
fn a_log_directory_stays_online_after_too_many_open_files() {
    let dir = tempfile::tempdir().unwrap();
    let program = with_limits(dir.path(), "ulimit -n 300");
    let dev = DevProcess::start_by(&program, &dir.path().join("data"), &[]).unwrap();
    let ottla = |arguments: &[&str], input: &str| dev.ottla(arguments, input).unwrap();
    printed(&ottla(&["topics", "create", "kept", "-p", "1"], "")).unwrap();
    printed(&ottla(&["produce", "kept"], "before\n")).unwrap();
    // These may run out of file descriptors, so their results are ignored.
    ottla(&["topics", "create", "greedy", "-p", "200"], "");
    ottla(&["topics", "delete", "greedy"], "");
    printed(&ottla(&["produce", "kept"], "after\n")).unwrap();
    printed(&ottla(&["topics", "create", "new", "-p", "1"], "")).unwrap();
    printed(&ottla(&["produce", "new"], "as ever\n")).unwrap();
    let kept = printed(&ottla(&["consume", "kept", "-f", "-e"], "")).unwrap();
    assert_eq!(kept, "before\nafter\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_leave_file_descriptors_for_the_logs() {
    let dir = tempfile::tempdir().unwrap();
    let program = with_limits(dir.path(), "ulimit -n 300");
    let dev = DevProcess::start_by(&program, &dir.path().join("data"), &[]).unwrap();
    let address = dev.brokers[0].parse().unwrap();
    let mut client = RawClient::connect(address).await.unwrap();
    let mut leaked = Vec::new();
    loop {
        let mut connection = RawClient::connect(address).await.unwrap();
        if connection.call(0, &ApiVersionsRequest::default()).await.is_err() {
            break;
        }
        leaked.push(connection);
    }
    assert!((150..200).contains(&leaked.len()), "{} connections", leaked.len());
    let topic = CreatableTopic {
        name: "new".into(),
        num_partitions: 5,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
    assert_eq!(client.call(5, &request).await.unwrap().topics[0].error_code, 0);
    drop(leaked);
    let is_served = async || {
        let mut connection = RawClient::connect(address).await.unwrap();
        connection.call(0, &ApiVersionsRequest::default()).await.is_ok()
    };
    while !is_served().await {}
    printed(&dev.ottla(&["produce", "new", "-p", "4"], "there is room\n").unwrap()).unwrap();
}
