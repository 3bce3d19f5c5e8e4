//! Data-driven tests of leader elections: one partition, its brokers, and the controller, which
//! applies the rules of `broker/src/controller/election.rs` after each step.
//!
//! ```text
//! topic replicas=1,2,3 [min=N] [unclean]   creates the partition with all replicas in sync
//! start ID...       registers brokers
//! crash ID...       ends the brokers' registrations at the same time
//! die ID...         brokers stop running, but their sessions live on
//! disk STATE ID...  brokers report their disks: healthy, slow, recovering, stalled, hung, full
//! clock STATE ID... brokers report their clocks: working, suspect, failed
//! link STATE A>B... brokers A report their links to brokers B, with the same states
//! unreadable ID     a broker reports that it cannot read its replica
//! vouch ID          a broker reports that its log cannot have lost records unnoticed
//! bounce ID...      brokers restart before the controller sees them missing
//! leave ID...       brokers announce their shutdown
//! isr ID,...        the leader writes this ISR
//! lost ID           a broker with an empty disk removes itself from the ISR and the ELR
//! min N             changes min.insync.replicas, and the leader brings the ELR up to date
//! prefer            elects the preferred leader
//! elect-unclean     runs one unclean election
//! reassign ID,...   reassigns the partition to these replicas
//! cancel            cancels the reassignment
//! ```
//!
//! Each step prints the partition's state, and its replicas during and after a reassignment. The
//! ELR (eligible leader replicas, KIP-966) are replicas outside the ISR with all committed records.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ottla_broker::controller::election::{ElectionDecision, ElectionRules, PartitionElection};
use ottla_broker::controller::fitness::Presence;
use ottla_broker::controller::reassignment;
use ottla_common::cluster_tree::{Impairments, PartitionAssignment};
use ottla_common::types::{BrokerEpoch, BrokerId, Zxid};
use ottla_metadata::eligible::{InSyncAndEligible, eligible_after};
use ottla_metadata::image::PartitionImage;
use ottla_tests::datadriven::{self, Step};

struct World {
    partition: PartitionImage,
    /// The registered brokers.
    brokers: BTreeMap<BrokerId, Presence>,
    /// Brokers that are registered and do not run.
    dead: BTreeSet<BrokerId>,
    rules: ElectionRules,
    /// Orders registrations and writes of the state, as the coordinator does. A broker epoch later
    /// than the state's `state_mzxid` shows that the broker has restarted since.
    zxid: i64,
}

fn ids(list: &str) -> Vec<BrokerId> {
    list.split(',').filter(|id| !id.is_empty()).map(|id| BrokerId(id.parse().unwrap())).collect()
}

fn text(brokers: &[BrokerId]) -> String {
    let texts: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    if texts.is_empty() { "-".to_owned() } else { texts.join(",") }
}

impl World {
    fn new() -> Self {
        let rules =
            ElectionRules { keeps_eligible: true, min_insync_replicas: 1, unclean_allowed: false };
        let (partition, brokers, dead) = Default::default();
        Self { partition, brokers, dead, rules, zxid: 0 }
    }

    fn run(&mut self, step: &Step) -> String {
        let words: Vec<&str> = step.words.iter().map(String::as_str).collect();
        match words[..] {
            ["topic", ..] => self.topic(step),
            ["start" | "bounce", ref started @ ..] => {
                for id in started {
                    self.register(ids(id)[0]);
                }
            }
            ["crash", ref gone @ ..] => {
                for id in gone {
                    self.brokers.remove(&ids(id)[0]);
                }
            }
            ["leave", ref leaving @ ..] => {
                for id in leaving {
                    self.brokers.get_mut(&ids(id)[0]).unwrap().is_leaving = true;
                }
            }
            ["die", ref dead @ ..] => self.dead.extend(dead.iter().map(|id| ids(id)[0])),
            ["disk", state, ref reporting @ ..] => {
                for id in reporting {
                    let disk = serde_json::from_value(state.into()).unwrap();
                    self.brokers.get_mut(&ids(id)[0]).unwrap().disk = disk;
                }
            }
            ["clock", state, ref reporting @ ..] => {
                for id in reporting {
                    self.impairments(id).clock = serde_json::from_value(state.into()).unwrap();
                }
            }
            ["link", state, ref links @ ..] => {
                for (from, to) in links.iter().map(|link| link.split_once('>').unwrap()) {
                    let condition = serde_json::from_value(state.into()).unwrap();
                    self.impairments(from).links.insert(ids(to)[0], condition);
                }
            }
            ["unreadable", id] => self.impairments(id).is_unreadable = true,
            ["vouch", id] => self.brokers.get_mut(&ids(id)[0]).unwrap().vouches_for_log = true,
            ["isr", list] => self.set_isr(ids(list)),
            ["lost", id] => self.lose_log(ids(id)[0]),
            ["min", number] => {
                self.rules.min_insync_replicas = number.parse().unwrap();
                self.set_isr(self.partition.isr.clone());
            }
            ["prefer"] => {
                let decision = self.situation().prefer();
                return self.write(decision);
            }
            ["elect-unclean"] => {
                let rules = ElectionRules { unclean_allowed: true, ..self.rules };
                let decision = self.situation().decide(rules);
                return self.write(decision);
            }
            ["reassign", list] => {
                let placed = reassignment::reassigned_to(&self.partition, &ids(list));
                return self.place(&placed);
            }
            ["cancel"] => {
                let placed = reassignment::cancelled(&self.partition);
                return self.place(&placed);
            }
            _ => panic!("unknown command: {words:?}"),
        }
        self.control()
    }

    fn impairments(&mut self, id: &str) -> &mut Impairments {
        &mut self.brokers.get_mut(&ids(id)[0]).unwrap().impairments
    }

    /// Runs the controller: first elections, then completed reassignments.
    fn control(&mut self) -> String {
        let decision = self.situation().decide(self.rules);
        let state = self.write(decision);
        match reassignment::finished(&self.partition) {
            Some(placed) => format!("{state}\n{}", self.place(&placed)),
            None => state,
        }
    }

    /// Writes an assignment with the state that belongs to it.
    fn place(&mut self, placed: &PartitionAssignment) -> String {
        let min = self.rules.min_insync_replicas;
        let stays = |id: BrokerId| self.brokers.get(&id).is_some_and(|b| !b.is_leaving);
        let state = match reassignment::reassigned_state(&self.partition, placed, min, 1, stays) {
            Ok(state) => state,
            Err(reassignment::NoneInSync) => {
                return "refused: no replica would be in sync".to_owned();
            }
        };
        let PartitionAssignment { replicas, adding, removing } = placed.clone();
        let assignment = format!(
            "replicas {}, adding {}, removing {}",
            text(&replicas),
            text(&adding),
            text(&removing)
        );
        let partition = &mut self.partition;
        (partition.replicas, partition.adding, partition.removing) = (replicas, adding, removing);
        if let Some(state) = state {
            (partition.leader, partition.leader_epoch) = (state.leader, state.leader_epoch);
            (partition.isr, partition.elr) = (state.isr, state.elr);
            self.written();
        }
        format!("{assignment}\n{}", self.control())
    }

    fn topic(&mut self, step: &Step) {
        let replicas = ids(step.value("replicas").unwrap());
        self.rules.unclean_allowed = step.words.iter().any(|word| word == "unclean");
        if let Some(number) = step.value("min") {
            self.rules.min_insync_replicas = number.parse().unwrap();
        }
        for broker in &replicas {
            self.register(*broker);
        }
        self.zxid += 1;
        self.partition = PartitionImage {
            leader: replicas.first().copied(),
            isr: replicas.clone(),
            replicas,
            state_mzxid: Zxid(self.zxid),
            ..PartitionImage::default()
        };
    }

    fn register(&mut self, broker: BrokerId) {
        self.zxid += 1;
        let presence = Presence { broker_epoch: BrokerEpoch(self.zxid), ..Presence::default() };
        self.dead.remove(&broker);
        self.brokers.insert(broker, presence);
    }

    fn situation(&self) -> PartitionElection<'_, impl Fn(BrokerId) -> Option<Presence>> {
        PartitionElection::new(&self.partition, 1, |broker| self.brokers.get(&broker).cloned())
    }

    /// Writes an ISR as the leader does.
    fn set_isr(&mut self, isr: Vec<BrokerId>) {
        let PartitionImage { isr: old_isr, elr, replicas, .. } = &self.partition;
        let min = self.rules.min_insync_replicas;
        self.partition.elr =
            eligible_after(InSyncAndEligible { isr: old_isr, elr }, &isr, min, replicas);
        self.partition.isr = isr;
        self.written();
    }

    fn lose_log(&mut self, broker: BrokerId) {
        self.partition.isr.retain(|member| *member != broker);
        self.partition.elr.retain(|member| *member != broker);
        self.written();
    }

    fn written(&mut self) {
        self.zxid += 1;
        self.partition.state_mzxid = Zxid(self.zxid);
    }

    /// Applies the controller's decision, if any, and returns the partition's state as text.
    fn write(&mut self, decision: Option<ElectionDecision>) -> String {
        let kind = match decision {
            None => "unchanged".to_owned(),
            Some(ElectionDecision { state, kind }) => {
                self.partition.leader = state.leader;
                self.partition.leader_epoch = state.leader_epoch;
                (self.partition.isr, self.partition.elr) = (state.isr, state.elr);
                self.written();
                // A leader that runs clears the ELR at once, if its ISR is large enough.
                if state.leader.is_some_and(|leader| !self.dead.contains(&leader)) {
                    self.set_isr(self.partition.isr.clone());
                }
                format!("{kind:?}").to_lowercase()
            }
        };
        let PartitionImage { leader, leader_epoch, isr, elr, .. } = &self.partition;
        let leader = leader.map_or("none".to_owned(), |leader| leader.to_string());
        let (isr, elr) = (text(isr), text(elr));
        format!("{kind}: leader {leader}, epoch {leader_epoch}, isr {isr}, elr {elr}")
    }
}

#[test]
fn elections() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/election");
    datadriven::run_files(&folder, World::new, World::run);
}
