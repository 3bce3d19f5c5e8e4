//! `ottla dev --demo` and `ottla why`, as processes.

use std::process::Stdio;

use ottla_tests::polling::Polling;
use ottla_tests::process::{DevProcess, ottla_binary, printed};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use super::rig::TIMEOUT;

/// Runs a command until its output has these words.
async fn until(dev: &DevProcess, line: &str, words: &str) -> String {
    let arguments: Vec<_> = line.split(' ').collect();
    let look = async || match printed(&dev.ottla(&arguments, "").unwrap()) {
        Ok(text) if text.contains(words) => Ok(text),
        other => Err(other),
    };
    Polling::every_ms(500, TIMEOUT).until(&format!("ottla {line} prints {words:?}"), look).await
}

#[tokio::test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_demo_has_groups_that_lag_for_a_reason_and_keeps_moving_after_a_restart() {
    let dir = ottla_testing::folder();
    let mut dev = DevProcess::start(dir.path(), &["--demo"]).unwrap();
    let stuck =
        until(&dev, "why group fraud-check --patience 10s", "of orders-2: that record").await;
    assert!(stuck.contains("\n  ottla groups reset fraud-check --topic orders:2 --to "), "{stuck}");
    until(&dev, "why group warehouse-export --json", r#""cause":"nobody_consumes""#).await;
    for group in ["billing", "shipping", "analytics"] {
        until(&dev, &format!("why group {group}"), "Nothing is wrong").await;
    }

    assert_eq!(dev.stop().unwrap().code(), Some(0));
    dev.restart().unwrap();
    // A broker's history begins with its start.
    until(&dev, "why topic payments", "Client payment-gateway (127.0.0.1) wrote payments.").await;
    until(&dev, "why client billing-1", "read orders.").await;
}

#[tokio::test]
async fn the_demo_leaves_other_topics_with_its_names_alone() {
    let dir = ottla_testing::folder();
    let mut dev = DevProcess::start(dir.path(), &[]).unwrap();
    until(&dev, "topics create orders", "Created topic orders").await;
    dev.stop().unwrap();
    // A demo that starts would run for ever.
    let mut demo = Command::new(ottla_binary().unwrap());
    demo.args(["dev", "--demo", "--port", "0", "--coordinator-port", "0", "--dir"]).arg(dir.path());
    let ended = tokio::time::timeout(TIMEOUT, demo.kill_on_drop(true).output()).await;
    let refusal = String::from_utf8(ended.unwrap().unwrap().stderr).unwrap();
    assert!(refusal.contains("it would write to your topic orders"), "{refusal}");
}

#[tokio::test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_demo_starts_where_the_usual_data_folder_has_one_of_its_names() {
    let dir = ottla_testing::folder();
    let mut dev = DevProcess::start(&dir.path().join("ottla-data"), &[]).unwrap();
    until(&dev, "topics create orders", "Created topic orders").await;
    dev.stop().unwrap();
    let ready = demo_without_dir(dir.path()).await;
    assert!(ready.contains("/ottla-data/demo\""), "{ready}");
}

#[tokio::test]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn the_demo_finds_its_data_in_the_usual_folder() {
    let dir = ottla_testing::folder();
    DevProcess::start(&dir.path().join("ottla-data"), &["--demo"]).unwrap().stop().unwrap();
    let ready = demo_without_dir(dir.path()).await;
    assert!(ready.contains("/ottla-data\""), "{ready}");
}

/// What it prints when it is ready.
async fn demo_without_dir(working_dir: &std::path::Path) -> String {
    let mut demo = Command::new(ottla_binary().unwrap());
    demo.args(["dev", "--demo", "--json", "--port", "0", "--coordinator-port", "0"]);
    demo.current_dir(working_dir).stdout(Stdio::piped()).kill_on_drop(true);
    let (mut demo, mut ready) = (demo.spawn().unwrap(), String::new());
    let mut output = BufReader::new(demo.stdout.take().unwrap());
    tokio::time::timeout(TIMEOUT, output.read_line(&mut ready)).await.unwrap().unwrap();
    demo.kill().await.unwrap();
    ready
}
