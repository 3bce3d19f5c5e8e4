//! `/cluster/adoption`: the one place where an adoption moves from phase to phase. Every other
//! write checks its version, so a run that was overtaken by another cannot change anything.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use ottla_common::cluster_tree::AdoptionPhase;
use ottla_common::coordination::client::{Client, CoordinationClientError};
use ottla_common::coordination::protocol::{CoordinationError, CreateMode, Op};
use serde::{Deserialize, Serialize};

use crate::kraft::Quorum;
use crate::tree::{EXCHANGE, TreeCopy};

pub(crate) const REPORT: &str = "report-";
pub(crate) const RETURNED: &str = "returned-";

const LOCK_PATH: &str = "/cluster/adoption_lock";
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// How often a run starts over because another has changed the state. Each node's run does so at
/// most twice.
const ATTEMPTS_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct State {
    pub version: i32,
    pub phase: AdoptionPhase,
    pub cluster_id: String,
    pub is_kraft: bool,
    /// The nodes that must take part, as far as they are known yet. After the import, those that
    /// did.
    pub nodes: BTreeSet<i32>,
    /// Set by the import from KRaft.
    pub quorum: Option<Quorum>,
    /// Set when the way back begins.
    pub returned_at_ms: i64,
    /// Of the snapshot for the way back, which must be the same on all nodes.
    pub snapshot_crc: Option<u32>,
}

impl State {
    pub(crate) fn new(cluster_id: &str, is_kraft: bool) -> Self {
        Self {
            version: 1,
            phase: AdoptionPhase::Collecting,
            cluster_id: cluster_id.to_owned(),
            is_kraft,
            nodes: BTreeSet::new(),
            quorum: None,
            returned_at_ms: 0,
            snapshot_crc: None,
        }
    }

    pub(crate) fn of(tree: &TreeCopy) -> anyhow::Result<Option<Self>> {
        let Some(data) = tree.znodes.get(AdoptionPhase::PATH) else { return Ok(None) };
        let state: Self = serde_json::from_slice(data)
            .with_context(|| format!("cannot read the znode {}", AdoptionPhase::PATH))?;
        ensure!(state.version == 1, "a later version of Ottla has adopted this cluster");
        Ok(Some(state))
    }

    pub(crate) fn required(tree: &TreeCopy, client: &Client) -> anyhow::Result<Self> {
        Self::of(tree)?.with_context(|| {
            format!("the coordinators at {} know of no adoption", client.addresses())
        })
    }

    pub(crate) fn check_cluster(&self, cluster_id: &str) -> anyhow::Result<()> {
        let own = &self.cluster_id;
        ensure!(own == cluster_id, "the coordinators hold the cluster {own}, not {cluster_id}");
        Ok(())
    }

    pub(crate) fn encode(&self) -> anyhow::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    /// Replaces the stored state if it has this version, together with `ops`. Returns the new one.
    pub(crate) async fn store(
        &self,
        client: &Client,
        version: i32,
        mut ops: Vec<Op>,
    ) -> anyhow::Result<i32> {
        let (path, data) = (AdoptionPhase::PATH.to_owned(), self.encode()?);
        ops.insert(0, Op::SetData { path, data, version: Some(version) });
        client.multi(ops).await?;
        Ok(version + 1)
    }

    /// The nodes on which the command of this phase has yet to run.
    pub(crate) fn awaited(&self, tree: &TreeCopy) -> BTreeSet<i32> {
        let find = |prefix: &str, id: &i32| tree.znodes.get(&format!("{EXCHANGE}/{prefix}{id}"));
        let is_awaited = |id: &i32| match self.phase {
            AdoptionPhase::Collecting => find(REPORT, id).is_none_or(Vec::is_empty),
            AdoptionPhase::Held | AdoptionPhase::Confirmed => false,
            AdoptionPhase::Returning | AdoptionPhase::Returned => find(RETURNED, id).is_none(),
        };
        self.nodes.iter().copied().filter(is_awaited).collect()
    }
}

/// Runs `step` on a fresh copy of the tree, again if another run has changed the tree meanwhile.
pub(crate) async fn attempt<T>(
    client: &Client,
    mut step: impl AsyncFnMut(TreeCopy) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let is_race = |error: &anyhow::Error| {
        let refusal = error.downcast_ref().and_then(CoordinationClientError::refusal_in_multi);
        use CoordinationError::{BadVersion, NoNode, NodeExists};
        matches!(refusal, Some(BadVersion { .. } | NoNode { .. } | NodeExists { .. }))
    };
    for _ in 1..ATTEMPTS_MAX {
        match step(TreeCopy::read(client).await?).await {
            Err(error) if is_race(&error) => {}
            result => return result,
        }
    }
    step(TreeCopy::read(client).await?).await
}

/// [`attempt`] for long steps, which would otherwise overtake each other again and again. The lock
/// of a run that was killed ends with its session.
pub(crate) async fn exclusively<T>(
    client: &Client,
    step: impl AsyncFnMut(TreeCopy) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    while let Err(error) = client.create(LOCK_PATH, Vec::new(), CreateMode::Ephemeral).await {
        match error.refusal() {
            Some(CoordinationError::NodeExists { .. }) => tokio::time::sleep(LOCK_PAUSE).await,
            _ => return Err(error.into()),
        }
    }
    let result = attempt(client, step).await;
    // If this fails, the end of the session does it.
    let _ = client.delete(LOCK_PATH, None).await;
    result
}

/// How far an adoption has come.
#[derive(Clone, Debug, Serialize)]
pub struct Progress {
    pub phase: AdoptionPhase,
    pub cluster_id: String,
    /// The nodes on which the command has yet to run.
    pub awaited: BTreeSet<i32>,
}

/// `None` if the coordinators know of no adoption.
pub async fn progress(client: &Client) -> anyhow::Result<Option<Progress>> {
    let tree = TreeCopy::read(client).await?;
    Ok(State::of(&tree)?.map(|state| Progress {
        awaited: state.awaited(&tree),
        phase: state.phase,
        cluster_id: state.cluster_id,
    }))
}

/// Ends the hold on retention and compaction.
pub async fn confirm(client: &Client) -> anyhow::Result<()> {
    attempt(client, async |tree: TreeCopy| {
        let state = State::required(&tree, client)?;
        if !matches!(state.phase, AdoptionPhase::Held | AdoptionPhase::Confirmed) {
            bail!("there is nothing to confirm; see \"ottla adopt status\"");
        }
        let confirmed = State { phase: AdoptionPhase::Confirmed, ..state };
        confirmed.store(client, tree.state_version.unwrap_or(0), Vec::new()).await.map(drop)
    })
    .await
}
