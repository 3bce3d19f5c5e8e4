//! `ottla mirror` between two clusters, and what other commands and the console say of a mirror.

use std::process::Stdio;

use ottla_tests::brokers::Brokers;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::{Duration, Instant, sleep};

use super::{Operator, TIMEOUT};

const PAUSE: Duration = Duration::from_millis(300);

/// One broker, and the command line for it.
struct Site {
    operator: Operator,
    brokers: Brokers,
}

impl Site {
    async fn start() -> Self {
        let properties = [
            ("offsets.topic.num.partitions", "1"),
            ("share.coordinator.state.topic.num.partitions", "1"),
        ];
        let brokers = Brokers::start(1, &properties).await.unwrap();
        Self { operator: Operator::new().await, brokers }
    }

    /// Returns all that the command has printed.
    async fn ends_with(&self, code: i32, line: &str) -> String {
        let result = self.operator.run(&self.brokers, &line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(result.code, code, "{line}: {result:?}");
        result.stdout + &result.stderr
    }

    async fn says(&self, code: i32, line: &str, expected: &str) {
        let printed = self.ends_with(code, line).await;
        assert!(printed.contains(expected), "{line}: {printed}");
    }

    async fn json(&self, line: &str) -> Value {
        self.operator.json(&self.brokers, &line.split(' ').collect::<Vec<_>>()).await
    }

    async fn write(&self, records: usize) {
        self.ends_with(0, &format!("bench produce orders -p 1 --batch-size 1 -n {records}")).await;
    }

    async fn until_status(&self, mirror: &str, condition: impl Fn(&Value) -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let status = self.json(&format!("mirror status {mirror} --partitions")).await;
            if condition(&status) {
                return;
            }
            assert!(Instant::now() < deadline, "{status:#}");
            sleep(PAUSE).await;
        }
    }

    async fn until_copied(&self, mirror: &str, end: i64) {
        self.until_status(mirror, |status| {
            status["progress"]["state"] == "caught_up"
                && status["topics"][0]["partitions"][0]["end_offset"] == end
        })
        .await;
    }

    /// Starts a console, and returns its page of mirrors once that has the expected text.
    async fn console_page(&self, expected: &str) -> String {
        let mut command = Command::new(&self.operator.ottla);
        command.args([
            "console",
            "--json",
            "--listen",
            "127.0.0.1:0",
            "-b",
            &self.brokers.bootstrap(),
        ]);
        let mut console = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(console.stdout.take().unwrap()).lines();
        let ready: Value =
            serde_json::from_str(&lines.next_line().await.unwrap().unwrap()).unwrap();
        let address = ready["console"].as_str().unwrap().split('/').nth(2).unwrap();
        let request =
            format!("GET /mirrors HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let (mut stream, mut page) =
                (TcpStream::connect(address).await.unwrap(), String::new());
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.read_to_string(&mut page).await.unwrap();
            if page.contains(expected) {
                return page;
            }
            assert!(Instant::now() < deadline, "{page}");
            sleep(PAUSE).await;
        }
    }
}

/// A source with five records in `orders`, and a cluster whose mirror `old` has copied them.
async fn mirrored(flags: &str) -> (Site, Site) {
    let (source, target) = tokio::join!(Site::start(), Site::start());
    source.write(5).await;
    let create = format!("mirror create old --from {} {flags}", source.brokers.bootstrap());
    let next = format!("ottla mirror status old --watch -b {}", target.brokers.bootstrap());
    target.says(0, &create, &next).await;
    target.until_copied("old", 5).await;
    (source, target)
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_topic_is_copied_verified_and_promoted() {
    let (source, target) = mirrored("--topics orders --throttle 10MB").await;
    target.says(2, "mirror alter old --topics orders*", "write 'orders.*'").await;
    target.ends_with(0, "mirror alter old --throttle off").await;
    assert_eq!(target.json("mirror status old --wait").await["settings"]["throttle"], Value::Null);
    target.says(0, "topics describe orders", "writes are forwarded to the source").await;
    assert!(target.console_page("100 %").await.contains(r#"href="/mirrors""#));
    assert!(!source.console_page("No mirrors").await.contains(r#"href="/mirrors""#));

    target.write(2).await;
    let promote = "mirror promote old --quiet-for 0 --wait 25s --max-pause 25s";
    target.says(0, promote, "Promoted 1 topic: orders").await;
    target.write(3).await;
    assert_eq!(target.json("mirror verify old").await["total"]["equal_records"], 7);

    // A forgotten producer.
    source.write(1).await;
    target.says(1, "mirror verify old", "copying has ended at offset 7").await;
    target.until_status("old", |status| status["progress"]["missing"] == 1).await;
    target.says(2, "mirror delete old", "has 1 offset that the open topics lack").await;
    target.says(0, "mirror delete old --yes", "Deleted mirror old").await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn what_the_copy_lacks_is_not_passed_over() {
    let (source, target) = mirrored("--topics orders,late,typo").await;
    target.says(1, "mirror check old", "Unknown: no topic typo was found").await;
    target.says(0, "mirror status old", "is not safe to move yet; its records: caught up").await;
    target.says(1, "mirror status old --wait", "not safe to move: topics unknown").await;
    assert!(target.console_page("no topic typo was found").await.contains("Not safe to move"));
    target.says(2, "mirror alter old --from-property sasl.password=new", "security.protocol").await;

    target.ends_with(0, "topics create late").await;
    source.ends_with(0, "topics create late").await;
    source.ends_with(0, "topics create unwanted").await;
    target.until_status("old", |it| it["problems"].to_string().contains("topic late")).await;
    target.says(1, "mirror verify old", "lacks 1 topic of the source: late").await;
    target.ends_with(0, "mirror verify old orders").await;

    target.ends_with(0, "topics trim orders --before 2 --yes").await;
    target.says(1, "mirror verify old orders", "2 offsets that the copy has deleted").await;
    target.says(0, "mirror failover old --dry-run", "Known to be missing: 2 offsets").await;
    target.says(0, "mirror failover old --dry-run", "  ottla mirror promote old").await;
    let promote = "mirror promote old --quiet-for 0 --wait 25s --max-pause 25s";
    target.says(2, promote, "Warning: the copy of orders-0 has deleted 2 offsets").await;
    target.says(0, &format!("{promote} --yes"), "Warning: topic late is not mirrored").await;
    target.says(2, "mirror delete old", "Warning: topic late is not mirrored").await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_share_group_is_reported_while_it_is_behind_here() {
    let (source, target) = mirrored("--topics orders").await;
    let reset =
        |offset| format!("groups reset workers --share --topic orders --to {offset} --execute");
    let is_reported = |status: &Value| status["problems"].to_string().contains("workers");
    source.ends_with(0, &reset(2)).await;
    target.ends_with(0, "mirror check old").await;
    target.ends_with(0, &reset(1)).await;
    target.until_status("old", is_reported).await;
    target.ends_with(0, &reset(2)).await;
    target.until_status("old", |status| !is_reported(status)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_promotion_that_is_interrupted_while_it_waits_does_not_happen() {
    let (source, target) = mirrored("--acls off").await;
    target.ends_with(0, "mirror alter old --throttle 1").await;
    // The first of these takes minutes to pay for.
    source.write(50).await;
    target.until_status("old", |it| it["topics"][0]["partitions"][0]["end_offset"] != 5).await;
    source.write(50).await;
    let promote = "mirror promote old --quiet-for 0 --wait 10min --max-pause 25s";
    let mut command = Command::new(&target.operator.ottla);
    command.args(promote.split(' ')).args(["-b", &target.brokers.bootstrap()]);
    let mut waiting = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(waiting.stderr.take().unwrap()).lines();
    while !lines.next_line().await.unwrap().unwrap().contains("the mirror to catch up") {}
    waiting.kill().await.unwrap();

    target.ends_with(0, "mirror alter old --throttle off").await;
    target.until_copied("old", 105).await;
    assert_eq!(target.json("mirror check old").await["aspects"]["records"], "equal");
    target.says(0, promote, "Promoted 1 topic: orders").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wait_for_a_mirror_can_be_limited() {
    let (source, target) = tokio::join!(Site::start(), Site::start());
    let other = format!("mirror create empty --from {} --topics none", source.brokers.bootstrap());
    target.ends_with(0, &other).await;
    target.says(1, "mirror status empty --wait --timeout 1ms", "has not caught up in").await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_stopped_topic_is_explained_and_copied_again() {
    let (source, target) = mirrored("--acls off").await;
    source.ends_with(0, "topics delete orders").await;
    source.write(2).await;
    target.until_status("old", |status| status["progress"]["state"] == "stopped").await;
    target.says(1, "mirror status old --wait", "ottla mirror recopy old orders").await;
    target.says(0, "topics describe orders", "deleted and created again").await;
    target.says(0, "why topic orders", "mirror old has stopped").await;
    target.says(1, "mirror verify old", "has another ID").await;
    target.says(2, "mirror recopy old orders", "--yes").await;
    target.ends_with(0, "mirror recopy old orders --yes").await;
    target.until_copied("old", 2).await;
    target.says(0, "mirror verify old", "No difference was found").await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_standby_takes_over_and_the_mirror_is_reversed() {
    let (mut source, target) = mirrored("--standby").await;
    target.says(2, "mirror alter old --standby=off", "the copies will lose").await;
    source.brokers.stop_broker(1).await.unwrap();
    target.says(0, "mirror failover old --dry-run", "Nothing was changed").await;
    target.says(0, "mirror failover old --yes", "Known to be missing: 0 offsets").await;
    target.write(1).await;

    source.brokers.start_broker(1).await.unwrap();
    source.write(3).await;
    let reverse = format!("mirror reverse back --from {} --yes", target.brokers.bootstrap());
    source.says(0, &reverse, "reversed 1 topic: orders").await;
    source.until_copied("back", 6).await;
    source.says(0, "mirror status back --partitions", "5..8").await;
    assert_eq!(source.json("mirror verify back").await["total"]["equal_records"], 6);
}
