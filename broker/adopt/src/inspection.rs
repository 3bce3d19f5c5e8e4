//! Reads the nodes of this machine and finds what stands in the way. `ottla adopt check` is this
//! and the broker's own check of its settings; an adoption does both before it changes anything.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use ottla_common::cluster_tree::{ClusterId, ConfigKind, TreePath};
use ottla_common::scram::ScramMechanism;
use ottla_common::types::Uuid;
use ottla_metadata::config::quotas::QuotaKey;
use serde::{Deserialize, Serialize};

use crate::cluster::checks::{is_tiering, refuse_escaped_acls, refuse_tiered};
use crate::cluster::{Cluster, Znodes};
use crate::controller_settings;
use crate::findings::Findings;
use crate::folders::survey::{LogSurvey, Scan, Survey};
use crate::kraft::{self, Quorum};
use crate::node::{CLEAN_SHUTDOWN_FILE, KafkaNode, common_cluster};

/// What a node tells the run that imports the metadata. No `Debug`: it holds credentials.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct NodeReport {
    pub logs: BTreeMap<String, LogSurvey>,
    pub quorum: Option<Quorum>,
    pub voters: BTreeSet<i32>,
    /// A controller's copy of the metadata, as znodes. All of them are text.
    pub metadata: Option<BTreeMap<String, String>>,
}

/// What is taken over. Logs are those of this machine; the rest is the cluster's.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Summary {
    pub cluster_id: String,
    pub is_kraft: bool,
    /// The voters, and the brokers that have replicas.
    pub nodes: BTreeSet<i32>,
    pub topics: usize,
    pub partitions: usize,
    pub configs: usize,
    pub users: usize,
    pub quotas: usize,
    pub acls: usize,
    pub tokens: usize,
    pub logs: usize,
    pub log_bytes: u64,
    pub old_segments: usize,
}

pub(crate) struct Inspection {
    pub summary: Summary,
    /// In the order of the nodes.
    pub reports: Vec<NodeReport>,
    pub old_segments: Vec<PathBuf>,
}

/// Reads the head of every batch, and changes nothing. `zookeeper` is Kafka's tree in that mode.
pub fn check(
    nodes: &[KafkaNode],
    zookeeper: Option<&Znodes>,
    findings: &mut Findings,
) -> anyhow::Result<Summary> {
    let scan = Scan { is_thorough: true, is_stopped: false };
    let inspection = inspect(nodes, zookeeper, scan, findings)?;
    refuse_old_formats(&inspection, findings);
    Ok(inspection.summary)
}

pub(crate) fn refuse_old_formats(inspection: &Inspection, findings: &mut Findings) {
    let paths = inspection.old_segments.iter().map(|path| path.display().to_string());
    findings.problem_of(
        "segments have messages from before Kafka 0.11",
        &paths.collect::<Vec<_>>(),
        "\"ottla adopt --convert\" rewrites them with the same offsets",
    );
}

pub(crate) fn inspect(
    nodes: &[KafkaNode],
    zookeeper: Option<&Znodes>,
    scan: Scan,
    findings: &mut Findings,
) -> anyhow::Result<Inspection> {
    let (cluster_id, is_kraft) = common_cluster(nodes)?;
    if cluster_id.parse::<Uuid>().is_err() {
        findings.problem(format!("the cluster ID {cluster_id:?} is no UUID; mirror this cluster"));
    }
    let mut summary = Summary { cluster_id: cluster_id.to_owned(), is_kraft, ..Summary::default() };
    let (mut reports, mut old_segments, mut copies) = (Vec::new(), Vec::new(), Vec::new());
    controller_settings::compare(nodes, findings);
    for node in nodes {
        check_broker(node, scan, findings);
        let survey = Survey::of(&node.log_dirs, scan, findings);
        summary.logs += survey.logs.len();
        summary.log_bytes += survey.bytes;
        old_segments.extend(survey.old_segments);
        let mut report = NodeReport { logs: survey.logs, ..NodeReport::default() };
        if let Some(cluster) = findings.ok(read_kraft(node, &mut report)).flatten() {
            copies.push((report.quorum.as_ref().map(|it| it.position), reports.len(), cluster));
        }
        reports.push(report);
    }
    let newest = copies.into_iter().max_by_key(|(position, ..)| *position);
    summary.nodes.extend(newest.iter().flat_map(|(_, index, _)| &reports[*index].voters));
    let cluster = match zookeeper {
        Some(znodes) => cluster_in_zookeeper(znodes, cluster_id, findings),
        None => newest.map(|(.., cluster)| cluster),
    };
    if let Some(mut cluster) = cluster {
        cluster.fit_to_ottla(findings);
        summary.count(&cluster);
        nodes.iter().zip(&reports).for_each(|(node, it)| note_strays(node, it, &cluster, findings));
    }
    summary.old_segments = old_segments.len();
    Ok(Inspection { summary, reports, old_segments })
}

fn check_broker(node: &KafkaNode, scan: Scan, findings: &mut Findings) {
    if !node.is_broker() {
        return;
    }
    if node.settings.iter().any(|(key, setting)| is_tiering(key, &setting.value)) {
        refuse_tiered(&[format!("all topics of broker {}", node.id)], findings);
    }
    if node.settings.text("zookeeper.metadata.migration.enable", "").trim() == "true" {
        findings.problem(format!("broker {} is migrating to KRaft; finish that first", node.id));
    }
    // After a crash, only Kafka's own recovery tells which replicas have lost records.
    let unclean = node.log_dirs.iter().find(|dir| !dir.join(CLEAN_SHUTDOWN_FILE).exists());
    if let Some(dir) = unclean.filter(|_| scan.is_stopped) {
        findings.problem(format!(
            "Kafka did not close {} cleanly. Run --back on the nodes that are adopted already, \
             start all of Kafka's nodes, wait until all replicas are in sync, and stop them",
            dir.display()
        ));
    }
}

fn read_kraft(node: &KafkaNode, report: &mut NodeReport) -> anyhow::Result<Option<Cluster>> {
    let Some(folder) = node.metadata_folder() else { return Ok(None) };
    let (cluster, quorum) = kraft::read(&folder)?;
    report.voters = quorum.voters()?.map_or_else(|| node.static_voters(), Ok)?;
    report.quorum = Some(quorum);
    if node.is_controller {
        let texts = cluster.to_znodes().into_iter();
        let texts = texts.map(|(path, data)| Ok((path, String::from_utf8(data)?)));
        report.metadata = Some(texts.collect::<anyhow::Result<_>>()?);
    }
    Ok(Some(cluster))
}

/// The cluster in Kafka's ZooKeeper; `None` if it is not there.
pub(crate) fn cluster_in_zookeeper(
    znodes: &Znodes,
    cluster_id: &str,
    findings: &mut Findings,
) -> Option<Cluster> {
    let is_the_cluster = || {
        let data = znodes.get(ClusterId::PATH).context("it has no /cluster/id")?;
        let held = ClusterId::decode(data)?.id;
        ensure!(held == cluster_id, "it holds the cluster {held}, not {cluster_id}");
        Ok(())
    };
    findings.ok(is_the_cluster().context("this is not Kafka's ZooKeeper (see --zookeeper)"))?;
    if znodes.contains_key("/migration") {
        findings
            .problem("the cluster is migrating to KRaft (/migration exists); finish that first");
    }
    if znodes.contains_key("/admin/reassign_partitions") {
        findings.problem("a reassignment is running (/admin/reassign_partitions); let it finish");
    }
    refuse_escaped_acls(znodes, findings);
    Some(Cluster::from_znodes(znodes, findings))
}

fn note_strays(node: &KafkaNode, report: &NodeReport, cluster: &Cluster, findings: &mut Findings) {
    let is_known = |name: &str, log: &LogSurvey| {
        let topic = name.rsplit_once('-').and_then(|(topic, _)| cluster.topics.get(topic));
        topic.is_some_and(|topic| log.topic_id.is_none_or(|id| id == topic.id))
    };
    let strays = report.logs.iter().filter(|(name, log)| !is_known(name, log));
    findings.warning_of(
        &format!("broker {} has logs that belong to no topic", node.id),
        &strays.map(|(name, _)| name.clone()).collect::<Vec<_>>(),
        "They are not served",
    );
}

impl Summary {
    fn count(&mut self, cluster: &Cluster) {
        self.nodes.extend(cluster.brokers().into_iter().map(|broker| broker.0));
        (self.topics, self.partitions) = (cluster.topics.len(), cluster.partitions().count());
        (self.acls, self.tokens) = (cluster.acls.len(), cluster.tokens.len());
        for (path, configs) in &cluster.configs {
            let is_user = matches!(
                TreePath::parse(path),
                Some(TreePath::Config { kind: ConfigKind::Users, .. })
            );
            let credentials =
                configs.keys().filter_map(|key| ScramMechanism::from_name(key)).count();
            let quotas = configs.keys().filter_map(|key| QuotaKey::find(key)).count();
            self.users += usize::from(is_user && credentials > 0);
            self.quotas += quotas;
            self.configs += configs.len() - credentials - quotas;
        }
    }
}
