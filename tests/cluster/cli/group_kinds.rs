//! Share and streams groups in `ottla`'s commands and in the links with the names of Kafka's tools.

use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use ottla_client::admin::Admin;
use ottla_client::cluster::{Cluster, ClusterOptions};
use ottla_protocol::messages::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use ottla_protocol::messages::streams_group_heartbeat::request::{
    Subtopology, TopicInfo, Topology,
};
use ottla_tests::brokers::Brokers;
use ottla_tests::process::{ottla_binary, printed};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::AsyncReadExt;
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Neither a lock nor a session expires during a test.
const PROPERTIES: [(&str, &str); 10] = [
    ("offsets.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("group.share.assignment.interval.ms", "0"),
    ("group.share.max.record.lock.duration.ms", "600000"),
    ("group.share.record.lock.duration.ms", "600000"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.max.session.timeout.ms", "600000"),
    ("group.streams.session.timeout.ms", "600000"),
];

struct Site {
    brokers: Brokers,
    ottla: PathBuf,
    dir: tempfile::TempDir,
}

impl Site {
    async fn start() -> Self {
        let ottla = tokio::task::spawn_blocking(ottla_binary).await.unwrap().unwrap();
        let brokers = Brokers::start(1, &PROPERTIES).await.unwrap();
        Self { brokers, ottla, dir: ottla_testing::folder() }
    }

    /// For a command line whose first word is `ottla` or the name of a link.
    fn command(&self, line: &str) -> Command {
        let mut words = line.split(' ');
        let mut command = Command::new(&self.ottla);
        command.arg0(words.next().unwrap()).args(words).kill_on_drop(true);
        command.arg("--bootstrap-server").arg(self.brokers.bootstrap());
        command
    }

    async fn output(&self, line: &str) -> Output {
        tokio::time::timeout(TIMEOUT, self.command(line).output()).await.expect(line).unwrap()
    }

    async fn run(&self, line: &str) -> String {
        printed(&self.output(line).await).expect(line)
    }

    /// For a command that prints one row.
    async fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json")).await).expect(line)
    }

    /// The output without its padding.
    async fn words(&self, line: &str) -> String {
        self.run(line).await.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// Creates a topic of one partition with the records a, b, c and d.
    async fn fill(&self, topic: &str) {
        let file = self.dir.path().join("records");
        std::fs::write(&file, "a\nb\nc\nd\n").unwrap();
        self.run(&format!("ottla topics create {topic} --partitions 1")).await;
        self.run(&format!("ottla produce {topic} {}", file.display())).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_queue_is_read_described_reset_and_deleted() {
    let site = Site::start().await;
    site.fill("jobs").await;
    site.run("ottla groups reset workers --share --topic jobs --to earliest --execute").await;
    let take = r"ottla consume jobs --share workers --format %s:%d\n";
    assert_eq!(site.run(&format!("{take} -n 1 --acknowledge release")).await, "a:1\n");
    assert_eq!(site.run(&format!("{take} -n 2")).await, "a:2\nb:1\n");

    let lag = json!({
        "group": "workers", "topic": "jobs", "partition": 0, "offset": 2, "lag": 2, "lost": 0,
    });
    assert_eq!(site.json("ottla lag").await, lag);
    let described = site.json("ottla groups describe workers").await;
    assert_eq!((&described["type"], &described["lag"]), (&json!("share"), &json!(2)));
    assert_eq!(
        site.words("kafka-share-groups.sh --describe --group workers").await,
        "GROUP TOPIC PARTITION START-OFFSET LAG workers jobs 0 2 2"
    );

    let link = "kafka-console-share-consumer.sh --topic jobs --group workers --max-messages 2 \
                --formatter-property print.delivery=true";
    let rest = site.run(link).await;
    assert_eq!(rest, "Delivery:1\tc\nDelivery:1\td\n", "no earlier command has acquired them");
    assert_eq!(site.run(&format!("{take} --timeout-ms 1")).await, "");

    let reset = "kafka-share-groups.sh --reset-offsets --group workers --all-topics --to-offset 3";
    site.run(&format!("{reset} --execute")).await;
    assert_eq!(site.run(&format!("{take} -n 1")).await, "d:1\n");
    site.run("ottla groups delete workers --topic jobs").await;
    assert_eq!(site.run("ottla groups offsets workers --json").await, "");

    let refused = site.words("kafka-streams-groups.sh --delete --group workers").await;
    assert!(refused.contains("is not a streams group"), "{refused}");
    let deleted = site.words("kafka-share-groups.sh --delete --group workers").await;
    assert_eq!(deleted, "Deletion of requested share groups ('workers') was successful.");

    let misused = site.output(&format!("{take} --from-beginning")).await;
    assert_eq!(misused.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&misused.stderr).contains("share.auto.offset.reset"));
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(full), ignore = "long: needs OTTLA_FULL=1")]
async fn a_queue_that_would_skip_or_drop_records_says_so() {
    let site = Site::start().await;
    site.fill("jobs").await;
    let stderr = async |line: &str| String::from_utf8(site.output(line).await.stderr).unwrap();
    let take = "ottla consume jobs --share workers --timeout-ms 1";
    let note = stderr(take).await;
    let advice = note.trim().split("run: ").nth(1).unwrap_or_else(|| panic!("{note}"));
    assert!(!stderr(take).await.contains("starts at the end"));
    site.run("ottla consume jobs --group readers -f -e").await;
    let refusal = stderr("ottla consume jobs --share readers").await;
    assert!(refusal.contains("not a share group") && !refusal.contains("reset"), "{refusal}");
    site.run(advice).await;
    assert_eq!(site.run("ottla consume jobs --share workers -n 1").await, "a\n");

    let set = "ottla config set group workers errors.deadletterqueue.topic.name";
    let warning = stderr(&format!("{set}=jobs-dlq")).await;
    assert!(warning.contains("Use dlq.jobs-dlq"), "{warning}");
    assert!(stderr(&format!("{set}=dlq.jobs")).await.contains("it does not exist"));
    site.run("ottla topics create dlq.jobs --config errors.deadletterqueue.group.enable=true")
        .await;
    assert_eq!(stderr(&format!("{set}=dlq.jobs")).await, "");

    site.run("ottla config set group workers share.delay.header=due").await;
    let file = site.dir.path().join("records");
    site.run(&format!("ottla produce jobs -H due=2999-01-01T00:00:00 {}", file.display())).await;
    let problems = site.brokers.broker(1).parts().problems.clone();
    let warns = || problems.sentences().iter().any(|it| it.contains("jobs without their delay"));
    assert!(!warns());
    assert_eq!(site.run("ottla consume jobs --share workers -n 7").await.lines().count(), 7);
    assert!(warns(), "the warning outlasts the worker");
    let why = String::from_utf8(site.output("ottla why group workers").await.stdout).unwrap();
    assert!(why.contains("delay"), "{why}");
    site.brokers.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_are_left_in_a_pipe_stay_in_the_queue() {
    let site = Site::start().await;
    site.fill("jobs").await;
    site.run("ottla groups reset workers --share --topic jobs --to earliest --execute").await;
    let take = r"ottla consume jobs --share workers --format %s:%d\n";
    for is_interrupted in [false, true] {
        let mut child = site.command(take).stdout(Stdio::piped()).spawn().unwrap();
        let mut pipe = child.stdout.take().unwrap();
        // A part of the first record.
        let first = tokio::time::timeout(TIMEOUT, pipe.read_u8()).await.unwrap().unwrap();
        assert_eq!(first, b'a');
        if is_interrupted {
            let id = Pid::from_raw(child.id().unwrap().try_into().unwrap()).unwrap();
            kill_process(id, Signal::INT).unwrap();
        } else {
            drop(pipe);
        }
        tokio::time::timeout(TIMEOUT, child.wait()).await.unwrap().unwrap();
    }
    assert_eq!(site.run(&format!("{take} -n 2")).await, "a:3\nb:1\n");
    let next = site.json("ottla consume jobs --share workers -n 1").await;
    assert_eq!((&next["value"], &next["delivery_count"]), (&json!("c"), &json!(1)));
    site.brokers.stop().await;
}

/// Sends a heartbeat for the member of the streams group `app`. Returns its epoch, and whether the
/// response has given it tasks.
async fn heartbeat(admin: &Admin, epoch: i32) -> Option<(i32, bool)> {
    let mut request = StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "thread-1".into(),
        member_epoch: epoch,
        ..Default::default()
    };
    if epoch == 0 {
        let changelog = TopicInfo { name: "app-counts-changelog".into(), ..Default::default() };
        let part = Subtopology {
            subtopology_id: "0".into(),
            source_topics: vec!["words".into()],
            state_changelog_topics: vec![changelog],
            ..Default::default()
        };
        request.topology = Some(Topology { subtopologies: vec![part], ..Default::default() });
        (request.rebalance_timeout_ms, request.process_id) = (600_000, Some("process-1".into()));
        request.active_tasks = Some(Vec::new());
        request.standby_tasks = Some(Vec::new());
        request.warmup_tasks = Some(Vec::new());
    }
    let coordinator = admin.group_coordinator("app").await.ok()?;
    let response = admin.cluster().connection(coordinator).await.ok()?.send(&request).await.ok()?;
    let has_tasks = response.active_tasks.is_some_and(|tasks| !tasks.is_empty());
    (response.error_code == 0).then_some((response.member_epoch, has_tasks))
}

/// Sends heartbeats from this epoch on until one succeeds, with tasks if they are wanted.
async fn beat_until(admin: &Admin, mut epoch: i32, wants_tasks: bool) -> i32 {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some((next, has_tasks)) = heartbeat(admin, epoch).await {
            epoch = next;
            if has_tasks || !wants_tasks {
                return epoch;
            }
        }
        assert!(Instant::now() < deadline, "timed out at epoch {epoch}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streams_group_is_explained_described_reset_and_deleted() {
    let site = Site::start().await;
    let bootstrap = [site.brokers.bootstrap()];
    let admin = Admin::new(Cluster::connect(&bootstrap, ClusterOptions::default()).await.unwrap());
    let epoch = beat_until(&admin, 0, false).await;
    let deadline = Instant::now() + TIMEOUT;
    // On a slow machine a request of `why` may time out.
    let answer = loop {
        let answer = site.json("ottla why group app").await;
        if answer["finding"]["cause"] == "topology_not_ready" {
            break answer.to_string();
        }
        assert!(Instant::now() < deadline, "{answer}");
    };
    assert!(answer.contains("it reads words, which the cluster does not have"), "{answer}");

    site.fill("words").await;
    beat_until(&admin, epoch, true).await;
    let member = site.json("ottla groups members app").await;
    assert_eq!((&member["partitions"], &member["active"]), (&json!(["words-0"]), &json!(["0_0"])));
    assert_eq!(
        site.words("kafka-streams-groups.sh --describe --group app").await,
        "GROUP TOPIC PARTITION OFFSET-LAG app words 0 4"
    );
    let members = site.words("kafka-streams-groups.sh --describe --group app --members").await;
    assert!(members.contains("thread-1 process-1") && members.ends_with("ACTIVE: 0:[0];"));

    beat_until(&admin, -1, false).await;
    site.run("ottla groups reset app --topic words --to 3 --execute").await;
    assert_eq!(site.json("ottla lag").await["lag"], 1);
    let reset = "kafka-streams-groups.sh --reset-offsets --group app --all-input-topics --execute";
    let refused = site.output(&format!("{reset} --to-latest --delete-internal-topic words")).await;
    assert!(String::from_utf8_lossy(&refused.stderr).contains("words is not an internal topic"));
    site.run(&format!("{reset} --shift-by -1")).await;
    assert_eq!(site.json("ottla lag").await["lag"], 2);

    let delete = "kafka-streams-groups.sh --delete --group app --delete-all-internal-topics";
    let deleted = site.words(delete).await;
    assert!(deleted.ends_with("internal topics of the streams groups ('app') was successful."));
    let image = &site.brokers.broker(1).parts().image;
    let gone = image.wait_until(TIMEOUT, |image| image.topic("app-counts-changelog").is_none());
    assert!(gone.await.is_some_and(|image| image.topic("words").is_some()));
    site.brokers.stop().await;
}
