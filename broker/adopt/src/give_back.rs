//! `ottla adopt --back`: returns the folders of this machine's nodes to Kafka.
//!
//! The first run closes the cluster to Ottla's brokers, so the tree no longer changes. For KRaft,
//! each node then gets the same snapshot of it. In ZooKeeper mode Kafka uses the tree itself.

use anyhow::{Context as _, bail, ensure};
use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{AdoptionPhase, BrokerDirectories, StoredRole};
use ottla_common::coordination::client::Client;
use ottla_common::coordination::protocol::Op;
use ottla_common::types::BrokerId;
use ottla_metadata::config::retention::LOG_RETENTION_GROUPS;
use ottla_protocol::crc32c;
use ottla_storage::dir::ownership::OWN_FILES;
use ottla_storage::log::tier::EVICTED_FILE;
use ottla_storage::log_manager::{LogManager, LogManagerConfig};

use crate::cluster::checks::{SHARED_FEATURES, refuse_default_hold, refuse_escaped_acls};
use crate::cluster::{Cluster, Znodes};
use crate::findings::Findings;
use crate::folders::survey::{is_log, log_names};
use crate::folders::{in_parallel, names, remove, replace, sync};
use crate::kraft::snapshot::Snapshot;
use crate::node::{CLEAN_SHUTDOWN_FILE, KafkaNode, common_cluster};
use crate::outdated;
use crate::state::{REPORT, RETURNED, State, attempt, exclusively};
use crate::tree::{self, EXCHANGE, TreeCopy, registered_brokers};

/// A clean stop leaves none of them. Kafka cannot read the records in them.
const JOURNAL_FILES: [&str; 3] = ["journal.a", "journal.b", "journal.pending"];

/// Returns the nodes that this run gave back. Stops at the first step that adds a problem to
/// `findings`. In ZooKeeper mode, `zookeeper` reads the tree that a node's file points to.
pub async fn give_back(
    client: &Client,
    nodes: &[KafkaNode],
    zookeeper: impl AsyncFn(&KafkaNode) -> anyhow::Result<Znodes>,
    findings: &mut Findings,
) -> anyhow::Result<Vec<i32>> {
    let (cluster_id, is_kraft) = common_cluster(nodes)?;
    // Kafka may have used the others since, and their metadata is newer than the tree.
    let mut taken = Vec::new();
    for node in nodes {
        taken.extend(node.is_taken()?.then_some(node));
    }
    let tree = TreeCopy::read(client).await?;
    if taken.is_empty() {
        return note_returned(client, nodes).await.map(|()| Vec::new());
    }
    let state = State::required(&tree, client)?;
    state.check_cluster(cluster_id)?;
    ensure!(
        state.is_kraft == is_kraft,
        "Kafka ran {}, and needs the same kind of server.properties again",
        if state.is_kraft { "with KRaft (process.roles)" } else { "in ZooKeeper mode" }
    );
    if state.phase == AdoptionPhase::Collecting {
        return cancel(client, &taken).await;
    }
    for node in &taken {
        findings.ok(outdated::check_node(&tree, state.phase, node).and_then(|()| recover(node)));
        node.log_dirs.iter().for_each(|dir| _ = log_names(dir, findings));
        refuse_evicted(node, findings);
        let groups = node.settings.text(LOG_RETENTION_GROUPS, "");
        refuse_default_hold(&format!("the file of broker {}", node.id), &groups, findings);
        if !is_kraft {
            findings.ok(check_zookeeper(zookeeper(node).await, node, client));
        }
    }
    let _locks: Vec<_> = taken.iter().filter_map(|node| findings.ok(node.lock())).collect();
    if !findings.problems.is_empty() {
        return Ok(Vec::new());
    }
    let (found, snapshot) = exclusively(client, async |tree| export(client, &tree).await).await?;
    findings.problems.extend(found.problems);
    findings.warnings.extend(found.warnings);
    if !findings.problems.is_empty() {
        return Ok(Vec::new());
    }
    for node in &taken {
        // A broker that joined after the adoption has no such mark yet.
        node.lock_kafka_out()?;
        if let Some((snapshot, folder)) = snapshot.as_ref().zip(node.metadata_folder()) {
            snapshot.install(&folder)?;
        }
        let broker_epoch = snapshot.as_ref().map_or(-1, |snapshot| snapshot.broker_epoch);
        let mark = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
        for dir in &node.log_dirs {
            replace(&dir.join(CLEAN_SHUTDOWN_FILE), mark.as_bytes())?;
        }
        release(node)?;
    }
    note_returned(client, nodes).await?;
    Ok(taken.iter().map(|node| node.id).collect())
}

/// Kafka cannot read Ottla's bucket, and would take the records there for deleted.
fn refuse_evicted(node: &KafkaNode, findings: &mut Findings) {
    let mut evicted = Vec::new();
    for dir in &node.log_dirs {
        let names = log_names(dir, &mut Findings::default()).into_iter();
        evicted.extend(names.filter(|name| dir.join(name).join(EVICTED_FILE).exists()));
    }
    findings.problem_of(
        &format!("broker {} has records of these partitions only in the bucket", node.id),
        &evicted,
        "Start the brokers, set remote.storage.enable=false and \
         remote.log.download.on.disable=true for the topics, and wait until no partition's \
         directory has a file named evicted",
    );
}

/// Before the import, Kafka's own metadata is still right.
async fn cancel(client: &Client, nodes: &[&KafkaNode]) -> anyhow::Result<Vec<i32>> {
    let _locks = nodes.iter().map(|node| node.lock()).collect::<anyhow::Result<Vec<_>>>()?;
    if let Some(KafkaNode { id, .. }) = nodes.iter().find(|node| node.was_used()) {
        bail!(
            "Ottla has run on the directories of node {id}, but the coordinators at {} have not \
             imported the cluster; name those that the broker used",
            client.addresses()
        );
    }
    exclusively(client, async |tree: TreeCopy| {
        let state = State::required(&tree, client)?;
        ensure!(state.phase == AdoptionPhase::Collecting, "the adoption has just ended; try again");
        let reports = nodes.iter().map(|node| format!("{EXCHANGE}/{REPORT}{}", node.id));
        let ops = reports.filter_map(|path| tree.delete(&path)).collect();
        state.store(client, tree.state_version.unwrap_or(0), ops).await
    })
    .await?;
    nodes.iter().try_for_each(|node| release(node))?;
    Ok(nodes.iter().map(|node| node.id).collect())
}

/// Brings what a crashed broker has left in its journal into the segments.
fn recover(node: &KafkaNode) -> anyhow::Result<()> {
    let is_clean = || {
        node.log_dirs.iter().all(|dir| {
            dir.join(CLEAN_SHUTDOWN_FILE).exists()
                && !JOURNAL_FILES.iter().any(|name| dir.join(name).exists())
        })
    };
    // The caller reports a running broker when it takes the lock.
    if is_clean() || node.lock().is_err() {
        return Ok(());
    }
    let config = LogManagerConfig::new(node.log_dirs.clone(), BrokerId(node.id));
    let logs = LogManager::open(config, wall_time_ms())?;
    let damaged = logs.damaged();
    logs.close(-1);
    if let Some((name, why)) = damaged.first_key_value() {
        bail!("broker {} cannot open its log of {name}: {why}", node.id);
    }
    ensure!(is_clean(), "cannot close the logs of broker {}; start it to see why", node.id);
    Ok(())
}

fn check_zookeeper(
    found: anyhow::Result<Znodes>,
    node: &KafkaNode,
    client: &Client,
) -> anyhow::Result<()> {
    let is_ours = found.is_ok_and(|znodes| znodes.contains_key(AdoptionPhase::PATH));
    ensure!(
        is_ours,
        "Kafka's broker {} must use the coordinators as its ZooKeeper, since the old one lacks all \
         changes since the adoption; set zookeeper.connect={} in its file",
        node.id,
        client.addresses().replace(' ', "")
    );
    Ok(())
}

/// Closes the cluster to Ottla's brokers. Returns the snapshot, for KRaft.
async fn export(client: &Client, tree: &TreeCopy) -> anyhow::Result<(Findings, Option<Snapshot>)> {
    let (mut state, mut findings) = (State::required(tree, client)?, Findings::default());
    let is_first = state.phase != AdoptionPhase::Returned;
    if !is_first && !state.is_kraft {
        return Ok((findings, None));
    }
    let mut cluster = Cluster::from_znodes(&tree.znodes, &mut findings);
    outdated::check_tree(tree, &cluster, &mut findings);
    cluster.fit_to_kafka(&mut findings);
    findings.warning_of(
        "Kafka has no roles, and these are left out",
        &tree.children(StoredRole::PARENT).map(str::to_owned).collect::<Vec<_>>(),
        "\"ottla coordinator get /cluster/roles/NAME\" shows the members of one",
    );
    let kafkas = |name: &str| state.quorum.as_ref().and_then(|it| it.features.get(name).copied());
    match kafkas("metadata.version") {
        Some(level) => cluster.refuse_newer_than(level, &mut findings),
        None => refuse_escaped_acls(&tree.znodes, &mut findings),
    }
    let raised = SHARED_FEATURES.iter().filter(|name| {
        cluster.features.get(**name).is_some_and(|level| *level > kafkas(name).unwrap_or(0))
    });
    findings.warning_of(
        "features were raised after the adoption",
        &raised.map(|name| (*name).to_owned()).collect::<Vec<_>>(),
        "Kafka gets the levels that it had. Start Kafka 3.5 or later: an older one cannot load the \
         offsets and transactions that were written since",
    );
    if is_first {
        let advice = "Stop them; the registration of a crashed one ends within seconds";
        findings.problem_of("brokers are running", &registered_brokers(&tree.znodes), advice);
        let mirrors: Vec<String> = tree.children("/mirrors").map(str::to_owned).collect();
        let advice = "Start the brokers, promote the mirrors' topics, and then delete the mirrors";
        findings.problem_of("Kafka cannot continue these mirrors", &mirrors, advice);
        state.returned_at_ms = wall_time_ms();
        // Brokers may have joined since. One that was left out is still Kafka's.
        let has_run = |id: &BrokerId| tree.znodes.contains_key(&BrokerDirectories::path(*id));
        state.nodes.extend(cluster.brokers().into_iter().filter(has_run).map(|broker| broker.0));
    }
    if !findings.problems.is_empty() {
        return Ok((findings, None));
    }
    let mut version = tree.state_version.unwrap_or(0);
    let mut snapshot = None;
    if state.is_kraft {
        let quorum = state.quorum.as_ref().context("/cluster/adoption lacks KRaft's quorum")?;
        let made = snapshot.insert(Snapshot::of(&cluster, quorum, state.returned_at_ms)?);
        let crc = crc32c::checksum(&made.bytes);
        ensure!(
            *state.snapshot_crc.get_or_insert(crc) == crc,
            "the metadata differs from what other nodes were given: the tree was changed since, or \
             they ran another version of Ottla"
        );
    } else {
        state.phase = AdoptionPhase::Returning;
        version = state.store(client, version, Vec::new()).await?;
        tree::write(client, version, tree.changes_for_kafka(cluster.to_znodes())).await?;
    }
    if is_first {
        State { phase: AdoptionPhase::Returned, ..state }
            .store(client, version, Vec::new())
            .await?;
    }
    Ok((findings, snapshot))
}

/// Removes what only a broker of Ottla needs, and lets Kafka start.
fn release(node: &KafkaNode) -> anyhow::Result<()> {
    for dir in &node.log_dirs {
        let mut logs = names(dir)?;
        logs.retain(|name| is_log(name) && dir.join(name).is_dir());
        // Kafka would keep the key indexes for ever, while it deletes and compacts their segments.
        let remove_indexes = |log: &String| {
            let files = names(&dir.join(log))?;
            let mut indexes = files.iter().filter(|name| name.ends_with(".keyindex"));
            indexes.try_for_each(|name| remove(&dir.join(log).join(name)))
        };
        in_parallel(&logs, remove_indexes).into_iter().collect::<anyhow::Result<()>>()?;
        OWN_FILES.iter().chain(&["space-reserve"]).try_for_each(|name| remove(&dir.join(name)))?;
        sync(dir)?;
    }
    node.let_kafka_in()
}

async fn note_returned(client: &Client, nodes: &[KafkaNode]) -> anyhow::Result<()> {
    attempt(client, async |tree: TreeCopy| {
        let Some(state) = State::of(&tree)? else { return Ok(()) };
        let is_returned = |node: &&KafkaNode| {
            state.phase == AdoptionPhase::Returned && state.cluster_id == node.cluster_id
        };
        let paths = nodes.iter().filter(is_returned);
        let paths = paths.map(|node| format!("{EXCHANGE}/{RETURNED}{}", node.id));
        let parent = [EXCHANGE.to_owned()].into_iter();
        let missing = parent.chain(paths).filter(|path| !tree.znodes.contains_key(path));
        let ops: Vec<Op> = missing.map(|path| tree::create(&path, Vec::new())).collect();
        tree::write(client, tree.state_version.unwrap_or(0), ops).await
    })
    .await
}
