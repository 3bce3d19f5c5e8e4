//! `ottla coordinator backup`, `restore` and `new-ensemble`: disaster recovery.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::Args;
use ottla_common::clock::wall_time_ms;
use ottla_common::cluster_tree::{ClusterId, TopicAssignment};
use ottla_common::quantities::{count_of, size_text};
use ottla_common::tasks;
use ottla_common::types::MemberId;
use ottla_coordinator::config::identity::MemberIdentity;
use ottla_coordinator::config::members::MEMBER_IDS;
use ottla_coordinator::consensus::new_ensemble::{NewEnsemble, RecoverySource};
use ottla_coordinator::consensus::raft::{Member, MemberRole, Membership};
use ottla_coordinator::requests::configured::addition;
use ottla_coordinator::server::membership_of;
use ottla_coordinator::tree::Tree;
use serde_json::json;

use super::backup_file::BackupFile;
use super::ensemble::AuthArguments;
use crate::context::Context;
use crate::output::{confirm, misuse, printable};

/// Flags of `ottla coordinator new-ensemble`.
#[derive(Args, Debug)]
pub(crate) struct NewEnsembleArguments {
    /// The data directory of a surviving member, which must be stopped.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// That member's number; needed if its ensemble had several members.
    #[arg(long, value_parser = clap::value_parser!(u64).range(MEMBER_IDS))]
    id: Option<u64>,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

/// Flags of `ottla coordinator backup`.
#[derive(Args, Debug)]
pub(crate) struct BackupArguments {
    /// The file to write; replaced if it exists.
    file: PathBuf,
    #[command(flatten)]
    auth: AuthArguments,
}

/// Flags of `ottla coordinator restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArguments {
    /// The backup.
    file: PathBuf,
    /// The configuration file of the new ensemble's first member. It names the member's ID, data
    /// directory and addresses; flags override it.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// That member's data directory. It must not contain any member's data.
    #[arg(long, value_name = "DIR", required_unless_present = "config")]
    dir: Option<PathBuf>,
    /// The member's ID [default: 1]
    #[arg(long, value_parser = clap::value_parser!(u64).range(MEMBER_IDS))]
    id: Option<u64>,
    /// Where the other members will reach it: HOST:PORT.
    #[arg(long, value_name = "ADDRESS")]
    peer: Option<String>,
    /// Where clients will reach it: HOST:PORT.
    #[arg(long, value_name = "ADDRESS")]
    client: Option<String>,
}

/// Creates a new ensemble from the data of one member.
pub(crate) async fn new_ensemble(
    context: &Context,
    arguments: NewEnsembleArguments,
) -> anyhow::Result<()> {
    let NewEnsembleArguments { dir, id, yes } = arguments;
    let folder = dir.clone();
    let origin = tasks::spawn_blocking(move || RecoverySource::survivor(&folder)).await??;
    let members = origin.membership.clone();
    let (id, member) = survivor_of(&members, id.map(MemberId))?;
    eprintln!("{}", what_may_be_lost(&origin, id));
    if !yes {
        confirm(&format!("Create a new ensemble from member {id}?"))?;
    }
    // `found` writes the new ensemble's data into the folder, and moves the old data aside.
    let founding = move || origin.found(id, member, wall_time_ms());
    let new = tasks::spawn_blocking(founding).await??;
    print_created(context, &new, id, &dir, &members)
}

/// The member that the folder belongs to, as a voter: it will be the only member.
fn survivor_of(members: &Membership, id: Option<MemberId>) -> anyhow::Result<(MemberId, Member)> {
    let ids: Vec<String> = members.members.keys().map(ToString::to_string).collect();
    let ids = ids.join(", ");
    let only = members.members.keys().next().filter(|_| members.members.len() == 1);
    let Some(id) = id.or(only.copied()) else {
        return Err(misuse(format!("the ensemble has the members {ids}: name this one with --id")));
    };
    let Some(member) = members.members.get(&id) else {
        return Err(misuse(format!("the ensemble has no member {id}, only {ids}")));
    };
    Ok((id, Member { role: MemberRole::Voter, rejoining: false, ..member.clone() }))
}

fn what_may_be_lost(origin: &RecoverySource, id: MemberId) -> String {
    let (committed, last) = (origin.committed, origin.last);
    let uncertain = match last - committed {
        0 => String::new(),
        count => format!(
            " It also has {count} later records, which are kept although some of them may never \
             have been acknowledged."
        ),
    };
    format!(
        "Member {id} has all acknowledged changes up to zxid {committed}.{uncertain} Later changes \
         that only the other members have are lost. If a majority of the members still has its \
         data, start those members instead: then nothing is lost."
    )
}

/// Prints what was created, and the next steps.
fn print_created(
    context: &Context,
    new: &NewEnsemble,
    id: MemberId,
    dir: &Path,
    old: &Membership,
) -> anyhow::Result<()> {
    let output = context.output;
    // A relative `data.dir` names another folder for a server that starts elsewhere.
    let dir = std::path::absolute(dir)?;
    if output.json {
        return output.value(&json!({
            "cluster_id": new.cluster_id.to_string(),
            "member": id,
            "dir": dir.display().to_string(),
            "zxid": new.zxid,
            "replaced": new.replaced,
        }));
    }
    output.line(format_args!(
        "Created the ensemble {} with member {id} only; it continues at zxid {}.",
        new.cluster_id, new.zxid
    ))?;
    if let Some(replaced) = &new.replaced {
        output.line(format_args!("The previous data is in {}.", replaced.display()))?;
    }
    output.line(format_args!(
        "Next, start member {id} with its previous options. Its data directory is {}, which must \
         belong to the server's user.",
        dir.display()
    ))?;
    output.line(
        "Once it leads, replace the other members, one at a time: move the old data directory away \
         (with it, the old members could form the old ensemble again), start the member with an \
         empty directory and add it:",
    )?;
    for (other, member) in old.members.iter().filter(|(other, _)| **other != id) {
        // A member that was catching up is meant to be a voter.
        let role = if member.rejoining { MemberRole::Voter } else { member.role };
        output.line(format_args!("  {}", addition(*other, &Member { role, ..member.clone() })))?;
    }
    if old.members.len() < 2 {
        output.line("  ottla coordinator add ID --peer HOST:PORT --client HOST:PORT")?;
    }
    Ok(())
}

/// Writes the tree of a running ensemble to a file.
pub(crate) async fn backup(context: &Context, arguments: BackupArguments) -> anyhow::Result<()> {
    let BackupArguments { file, auth } = arguments;
    let mut ensemble = auth.open(context).await?;
    let statuses = ensemble.statuses().await;
    let leads = |id| statuses.iter().any(|status| status.leader_id == Some(id));
    // Prefers the leader, then the member with the newest changes.
    let best = statuses.iter().max_by_key(|status| (leads(status.member_id), status.zxid));
    let Some(id) = best.map(|status| status.member_id) else {
        bail!("lost the connection to all members")
    };
    if best.is_some_and(|status| status.zxid.0 == 0) {
        bail!("no member that answers has any data yet, so nothing was written");
    }
    if !leads(id) {
        eprintln!("Warning: no leader answers; member {id} may lack the newest changes");
    }
    let cluster_id = ensemble.known.cluster_id.as_deref().and_then(|id| id.parse().ok());
    let written = BackupFile::new(&file, cluster_id).write(ensemble.client(id)?).await?;
    let result = json!({
        "file": file.display().to_string(), "zxid": written.zxid, "nodes": written.nodes,
        "size": written.size,
    });
    context.output.done(
        result,
        format_args!(
            "Backed up {} nodes as of zxid {} to {} ({})",
            written.nodes,
            written.zxid,
            file.display(),
            size_text(written.size as f64)
        ),
    )
}

/// Creates a new ensemble from a backup.
pub(crate) async fn restore(context: &Context, arguments: RestoreArguments) -> anyhow::Result<()> {
    let RestoreArguments { file, config, dir, id, peer, client } = arguments;
    let MemberIdentity { id, data_dir, members } =
        MemberIdentity::read(config.as_deref(), id, dir.as_deref())
            .context("cannot use the member's configuration")?;
    let members = membership_of(&members);
    let configured = members.members.get(&id).cloned().unwrap_or_default();
    let member = Member {
        peer_address: peer.unwrap_or(configured.peer_address),
        client_address: client.unwrap_or(configured.client_address),
        election_address: configured.election_address,
        ..Member::default()
    };
    let folder = data_dir.clone();
    let restoring = move || {
        let origin = RecoverySource::backup(&file, &folder, wall_time_ms())?;
        eprintln!("{}", content_of(origin.tree()));
        origin.found(id, member, wall_time_ms())
    };
    let new = tasks::spawn_blocking(restoring).await??;
    print_created(context, &new, id, &data_dir, &members)
}

/// Lets an operator notice the backup of another cluster, or of an empty ensemble.
fn content_of(tree: &Tree) -> String {
    let id = tree.node(ClusterId::PATH).and_then(|node| ClusterId::decode(node.data()).ok());
    let Some(ClusterId { id, .. }) = id else {
        return "The backup holds no cluster of brokers.".to_owned();
    };
    let topics = tree.node(TopicAssignment::PARENT).map_or(0, |node| node.stat().num_children);
    let topics = count_of(usize::try_from(topics).unwrap_or_default(), "topic");
    format!("The backup holds the cluster {}, with {topics}.", printable(&id))
}
