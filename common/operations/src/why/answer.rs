//! The question and the answer. All texts are plain, and contain names that users chose.

use std::fmt;

use serde::Serialize;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", content = "name", rename_all = "snake_case")]
pub enum Subject {
    Group(String),
    Topic(String),
    /// A client ID, a user or an IP address.
    Client(String),
    #[default]
    Cluster,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(name) => write!(f, "group {name}"),
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Client(name) => write!(f, "client {name}"),
            Self::Cluster => f.write_str("the cluster"),
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub struct Answer {
    pub subject: Subject,
    /// Milliseconds since 1970.
    pub at_ms: i64,
    pub verdict: Verdict,
    pub finding: Finding,
    /// Further causes, the most important first.
    pub also: Vec<Finding>,
    /// What could not be checked, and why.
    pub blind_spots: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Problem,
    NothingWrong,
    CannotTell,
}

impl Verdict {
    pub fn name(self) -> &'static str {
        match self {
            Self::Problem => "problem",
            Self::NothingWrong => "nothing_wrong",
            Self::CannotTell => "cannot_tell",
        }
    }
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Finding {
    /// Of a problem. A lag that consists of transaction markers has a cause and is no problem.
    pub cause: Option<Cause>,
    pub sentence: String,
    pub evidence: Vec<Fact>,
    pub next_step: Option<String>,
    /// A command line for the next step, quoted for a shell. Run as given, it changes nothing.
    pub command: Option<String>,
    /// The record at which things stand still.
    pub record: Option<RecordAddress>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Fact {
    /// Milliseconds since 1970; `None` for the current state.
    pub at_ms: Option<i64>,
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RecordAddress {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    NobodyConsumes,
    TooSlow,
    PollInterval,
    Rebalances,
    PoisonRecord,
    HungConsumer,
    UnfinishedRecord,
    DeadLetters,
    TopologyNotReady,
    HotPartition,
    PaperLag,
    OpenTransaction,
    Quota,
    Unavailable,
    SlowReplica,
    DiskFull,
    DiskHung,
    UnusableReplica,
    BrokenLink,
    WrongClock,
    Coordinator,
    Refused,
    PositionLost,
    RetentionHeld,
    Mirror,
    Bucket,
    Moves,
}

impl Cause {
    /// For programs.
    pub fn name(self) -> &'static str {
        self.words().0
    }

    /// For people.
    pub fn title(self) -> &'static str {
        self.words().1
    }

    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::NobodyConsumes => ("nobody_consumes", "No active consumers"),
            Self::TooSlow => ("too_slow", "Consumers too slow"),
            Self::PollInterval => ("poll_interval", "Poll interval exceeded"),
            Self::Rebalances => ("rebalances", "Rebalances"),
            Self::PoisonRecord => ("poison_record", "Poison record"),
            Self::HungConsumer => ("hung_consumer", "Hung consumer"),
            Self::UnfinishedRecord => ("unfinished_record", "Unfinished record"),
            Self::DeadLetters => ("dead_letters", "Dead letters dropped"),
            Self::TopologyNotReady => ("topology_not_ready", "Topology not ready"),
            Self::HotPartition => ("hot_partition", "Hot key or partition"),
            Self::PaperLag => ("paper_lag", "Lag only on paper"),
            Self::OpenTransaction => ("open_transaction", "Open transaction"),
            Self::Quota => ("quota", "Quota"),
            Self::Unavailable => ("unavailable", "No leader, or too few in sync"),
            Self::SlowReplica => ("slow_replica", "Slow disk or follower"),
            Self::DiskFull => ("disk_full", "Disk full or failed"),
            Self::DiskHung => ("disk_hung", "Disk hangs"),
            Self::UnusableReplica => ("replica_unusable", "Replica cannot be read"),
            Self::BrokenLink => ("broken_link", "Brokers cannot reach each other"),
            Self::WrongClock => ("wrong_clock", "Wrong clock"),
            Self::Coordinator => ("coordinator", "Coordinator down or stalled"),
            Self::Refused => ("refused", "Client refused or cannot get in"),
            Self::PositionLost => ("position_lost", "Position lost"),
            Self::RetentionHeld => ("retention_held", "Retention held back"),
            Self::Mirror => ("mirror", "Held up by a mirror"),
            Self::Bucket => ("bucket", "The bucket fails"),
            Self::Moves => ("moves", "Copying of replicas held up"),
        }
    }
}

impl Serialize for Cause {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl Finding {
    pub(super) fn of(cause: Cause, sentence: String) -> Self {
        Self { cause: Some(cause), ..Self::plain(sentence) }
    }

    pub(super) fn plain(sentence: String) -> Self {
        Self { sentence, ..Self::default() }
    }

    /// Adds evidence about the present.
    pub(super) fn now(&mut self, text: String) {
        self.evidence.push(Fact { at_ms: None, text });
    }

    pub(super) fn advise(mut self, next_step: &str, command: Option<String>) -> Self {
        (self.next_step, self.command) = (Some(next_step.to_owned()), command);
        self
    }
}
