//! `ottla adopt`: takes the folders of this machine's nodes, reports them, and imports the metadata
//! if no other node is missing.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use ottla_common::cluster_tree::{AdoptionPhase, BrokerDirectories, ClusterId};
use ottla_common::coordination::client::Client;
use ottla_common::types::BrokerId;

use crate::cluster::{Cluster, Znodes};
use crate::comparison;
use crate::findings::Findings;
use crate::folders::conversion::convert;
use crate::folders::in_parallel;
use crate::folders::survey::Scan;
use crate::inspection::{NodeReport, Summary, cluster_in_zookeeper, inspect, refuse_old_formats};
use crate::node::{KafkaNode, common_cluster};
use crate::plan::{BrokerLogs, plan};
use crate::state::{REPORT, State, attempt, exclusively};
use crate::tree::{self, EXCHANGE, TreeCopy, registered_brokers};

#[derive(Clone, Debug, Default)]
pub struct TakeOverOptions {
    /// Rewrites segments with old message formats.
    pub convert: bool,
    /// Nodes that are not waited for.
    pub without: BTreeSet<i32>,
    /// Lets any replica lead a partition whose in-sync replicas have no log.
    pub unclean: bool,
}

pub struct TakeOver<'a> {
    pub client: &'a Client,
    pub nodes: &'a [KafkaNode],
    pub options: TakeOverOptions,
}

impl TakeOver<'_> {
    /// Returns what was found, unless earlier runs had done all the work on this machine. Stops at
    /// the first step that adds a problem to `findings`. `zookeeper` reads Kafka's tree, and is
    /// called only in ZooKeeper mode.
    pub async fn run(
        &self,
        zookeeper: impl AsyncFn() -> anyhow::Result<Znodes>,
        findings: &mut Findings,
    ) -> anyhow::Result<Option<Summary>> {
        let (cluster_id, is_kraft) = common_cluster(self.nodes)?;
        let nodes = self.left_to_do(&TreeCopy::read(self.client).await?, cluster_id)?;
        if nodes.is_empty() {
            if self.options.convert {
                findings.warning(
                    "these nodes were adopted already, so this run converted nothing. If old \
                     messages are left, run \"ottla adopt --back\" on all nodes first",
                );
            }
            return Ok(None);
        }
        let locks: Vec<_> = nodes.iter().filter_map(|node| findings.ok(node.lock())).collect();
        let scan =
            Scan { is_thorough: self.options.convert, is_stopped: locks.len() == nodes.len() };
        let znodes = if is_kraft { None } else { Some(zookeeper().await?) };
        let inspection = inspect(&nodes, znodes.as_ref(), scan, findings)?;
        if !self.options.convert {
            refuse_old_formats(&inspection, findings);
        }
        if !findings.problems.is_empty() {
            return Ok(Some(inspection.summary));
        }
        let summary = &inspection.summary;
        attempt(self.client, async |tree| self.begin(&tree, summary).await).await?;
        nodes.iter().try_for_each(KafkaNode::lock_kafka_out)?;
        let converted = in_parallel(&inspection.old_segments, |path| convert(path));
        converted.into_iter().collect::<anyhow::Result<()>>()?;
        for (node, report) in nodes.iter().zip(&inspection.reports) {
            node.let_ottla_in()?;
            attempt(self.client, async |tree| self.publish(&tree, node.id, report).await).await?;
        }
        let found = exclusively(self.client, async |tree| self.complete(&tree, &zookeeper).await);
        let found = found.await?;
        findings.problems.extend(found.problems);
        found.warnings.into_iter().for_each(|warning| findings.warning(warning));
        Ok(Some(inspection.summary))
    }

    /// Refuses a tree and folders that do not belong together.
    fn left_to_do(&self, tree: &TreeCopy, cluster_id: &str) -> anyhow::Result<Vec<KafkaNode>> {
        let state = State::of(tree)?;
        self.check_tree(tree, state.as_ref(), cluster_id)?;
        let imported = [AdoptionPhase::Held, AdoptionPhase::Confirmed];
        let imported = state.filter(|state| imported.contains(&state.phase));
        let mut left = Vec::new();
        for node in self.nodes {
            let id = node.id;
            match &imported {
                None if node.was_used() => bail!(
                    "Ottla has run on the directories of node {id}, but not with an adoption that \
                     the coordinators at {} know of",
                    self.client.addresses()
                ),
                Some(state) if state.nodes.contains(&id) => ensure!(
                    node.is_taken()?,
                    "node {id} was adopted already, but not with these directories"
                ),
                // A node that was left out may follow later. It is in no ISR.
                Some(_) if node.was_used() => {}
                _ => left.push(node.clone()),
            }
        }
        Ok(left)
    }

    fn check_tree(&self, tree: &TreeCopy, state: Option<&State>, id: &str) -> anyhow::Result<()> {
        let Some(state) = state else {
            let held = tree.znodes.get(ClusterId::PATH).map(|data| ClusterId::decode(data));
            let is_other = held.is_some_and(|held| !held.is_ok_and(|held| held.id == id));
            ensure!(
                !is_other && tree.children(BrokerDirectories::PARENT).next().is_none(),
                "the coordinators at {} hold a cluster already; an adoption needs coordinators \
                 that none of Ottla's brokers has used",
                self.client.addresses()
            );
            return Ok(());
        };
        state.check_cluster(id)?;
        if matches!(state.phase, AdoptionPhase::Returning | AdoptionPhase::Returned) {
            let awaited = &state.awaited(tree) - &self.options.without;
            ensure!(
                awaited.is_empty() && state.phase == AdoptionPhase::Returned,
                "the cluster is on its way back to Kafka; run \"ottla adopt --back\" for the nodes \
                 {awaited:?} first"
            );
        }
        Ok(())
    }

    async fn begin(&self, tree: &TreeCopy, summary: &Summary) -> anyhow::Result<()> {
        let held = State::of(tree)?;
        self.check_tree(tree, held.as_ref(), &summary.cluster_id)?;
        let mut state = State::new(&summary.cluster_id, summary.is_kraft);
        state.nodes = &summary.nodes - &self.options.without;
        if held.as_ref().is_some_and(|held| held.phase != AdoptionPhase::Returned) {
            return Ok(());
        }
        self.client.ensure("/cluster").await?;
        // What an earlier adoption and its brokers have left describes other logs.
        let stale = [EXCHANGE, BrokerDirectories::PARENT].map(|path| tree.delete(path));
        let mut ops: Vec<_> = stale.into_iter().flatten().collect();
        ops.push(tree::create(EXCHANGE, Vec::new()));
        match tree.state_version {
            Some(version) => _ = state.store(self.client, version, ops).await?,
            None => {
                ops.insert(0, tree::create(AdoptionPhase::PATH, state.encode()?));
                self.client.multi(ops).await?;
            }
        }
        Ok(())
    }

    async fn publish(&self, tree: &TreeCopy, id: i32, report: &NodeReport) -> anyhow::Result<()> {
        let mut state = State::required(tree, self.client)?;
        let version = tree.state_version.unwrap_or(0);
        if state.phase != AdoptionPhase::Collecting {
            state.nodes.insert(id);
            return state.store(self.client, version, Vec::new()).await.map(drop);
        }
        tree::write(self.client, version, tree.put_document(&format!("{REPORT}{id}"), report)?)
            .await
    }

    /// Imports the metadata, or notes which nodes are missing.
    async fn complete(
        &self,
        tree: &TreeCopy,
        zookeeper: &impl AsyncFn() -> anyhow::Result<Znodes>,
    ) -> anyhow::Result<Findings> {
        let (mut state, mut findings) = (State::required(tree, self.client)?, Findings::default());
        let version = tree.state_version.unwrap_or(0);
        if state.phase != AdoptionPhase::Collecting {
            return Ok(findings);
        }
        let reports = reports(tree)?;
        let znodes = if state.is_kraft { None } else { Some(zookeeper().await?) };
        let newest = newest(&reports);
        let cluster = match (&znodes, newest.and_then(|report| report.metadata.as_ref())) {
            (Some(znodes), _) => cluster_in_zookeeper(znodes, &state.cluster_id, &mut findings),
            (None, Some(texts)) => {
                let znodes = texts.iter().map(|(path, text)| (path.clone(), text.clone().into()));
                Some(Cluster::from_znodes(&znodes.collect(), &mut findings))
            }
            (None, None) => None,
        };
        let Some(mut cluster) = cluster else {
            let is_awaited = !(&state.awaited(tree) - &self.options.without).is_empty();
            ensure!(is_awaited || !state.is_kraft, "the metadata of a controller is needed");
            return Ok(findings);
        };
        let voters = newest.map(|report| report.voters.clone()).unwrap_or_default();
        let needed = cluster.brokers().into_iter().map(|broker| broker.0).chain(voters.clone());
        let needed = &needed.collect::<BTreeSet<_>>() - &self.options.without;
        if needed.iter().any(|id| !reports.contains_key(id)) {
            if state.nodes != needed {
                State { nodes: needed, ..state }.store(self.client, version, Vec::new()).await?;
            }
            return Ok(findings);
        }
        match &znodes {
            Some(znodes) => {
                let running = registered_brokers(znodes);
                findings.problem_of("brokers are still running", &running, "Stop them");
            }
            None => _ = findings.ok(check_quorum(&reports, &voters)),
        }
        state.quorum = newest.and_then(|report| report.quorum.clone());
        state.nodes = reports.keys().copied().collect();
        let logs: BrokerLogs =
            reports.into_iter().map(|(id, it)| (BrokerId(id), it.logs)).collect();
        cluster.fit_to_ottla(&mut findings);
        let adopted = plan(&mut cluster, &logs, self.options.unclean, &mut findings)?;
        if findings.problems.is_empty() {
            let mut wanted = cluster.to_znodes();
            wanted.insert(ClusterId::PATH.to_owned(), ClusterId::new(&state.cluster_id).encode());
            self.import(tree, state, &wanted, &adopted).await?;
        }
        Ok(findings)
    }

    async fn import(
        &self,
        tree: &TreeCopy,
        state: State,
        wanted: &Znodes,
        adopted: &[comparison::AdoptedLog],
    ) -> anyhow::Result<()> {
        let mut ops = tree.changes_to(wanted);
        ops.extend(tree.put_document(comparison::DOCUMENT, &adopted)?);
        // Stops the writes of a run that has lost its lock.
        let version = tree.state_version.unwrap_or(0);
        let version = state.store(self.client, version, Vec::new()).await?;
        tree::write(self.client, version, ops).await?;
        let reports = state.nodes.iter().map(|id| tree.delete(&format!("{EXCHANGE}/{REPORT}{id}")));
        let reports = reports.flatten().collect();
        State { phase: AdoptionPhase::Held, ..state }.store(self.client, version, reports).await?;
        Ok(())
    }
}

fn reports(tree: &TreeCopy) -> anyhow::Result<BTreeMap<i32, NodeReport>> {
    let mut reports = BTreeMap::new();
    for name in tree.children(EXCHANGE) {
        let id = name.strip_prefix(REPORT).and_then(|id| id.parse().ok());
        if let Some(id) = id {
            reports.extend(tree.document(name)?.map(|report| (id, report)));
        }
    }
    Ok(reports)
}

/// The controller whose copy of the metadata log is the most complete.
fn newest(reports: &BTreeMap<i32, NodeReport>) -> Option<&NodeReport> {
    let controllers = reports.values().filter(|report| report.metadata.is_some());
    controllers.max_by_key(|report| report.quorum.as_ref().map(|quorum| quorum.position))
}

/// Fails unless the controllers that take part are sure to have all committed metadata.
fn check_quorum(reports: &BTreeMap<i32, NodeReport>, voters: &BTreeSet<i32>) -> anyhow::Result<()> {
    let position = |report: &NodeReport| report.quorum.as_ref().map(|quorum| quorum.position);
    let has_log =
        |id: &&i32| reports.get(id).and_then(position).is_some_and(|it| it.end_offset > 0);
    ensure!(
        voters.iter().filter(has_log).count() > voters.len() / 2,
        "the metadata of a majority of the voters {voters:?} is needed"
    );
    let newest = position(newest(reports).context("no controller takes part")?);
    match reports.iter().find(|(_, report)| position(report) > newest) {
        Some((id, _)) => bail!("node {id} has newer metadata than the controllers that take part"),
        None => Ok(()),
    }
}
