//! The commands of `ottla coordinator` for the ensemble and its members. A digest is a hash of a
//! member's tree at one zxid; each member keeps its recent ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use ottla_cli_records::flag_values::interval_ms;
use ottla_common::coordination::protocol::admin::{
    AdminRequest, MemberInfo, MemberStatus, StateDigest,
};
use ottla_common::quantities::{count_text, size_text};
use ottla_common::types::{MemberId, Zxid};
use ottla_coordinator::config::members::MEMBER_IDS;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::ensemble_client::EnsembleClient;
use crate::context::Context;
use crate::output::{Output, misuse};

/// How many times `verify` looks for a zxid for which all answering members have a digest.
const VERIFY_ROUNDS: usize = 10;
const VERIFY_PAUSE: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
pub(crate) struct AuthArguments {
    /// The credentials of super.digest.
    #[arg(
        long,
        value_name = "USER:PASSWORD",
        env = "OTTLA_COORDINATOR_AUTH",
        hide_env_values = true
    )]
    auth: Option<String>,
}

/// Flags of `ottla coordinator add`.
#[derive(Args, Debug)]
pub(crate) struct AddArguments {
    /// The member's ID.
    #[arg(value_parser = clap::value_parser!(u64).range(MEMBER_IDS))]
    id: u64,
    /// The address for other members: HOST:PORT.
    #[arg(long, value_name = "ADDRESS")]
    peer: String,
    /// The address for clients: HOST:PORT.
    #[arg(long, value_name = "ADDRESS", default_value = "")]
    client: String,
    /// Add it as a learner, which replicates the log but does not vote.
    #[arg(long)]
    learner: bool,
    #[command(flatten)]
    auth: AuthArguments,
}

/// Flags of `ottla coordinator remove`.
#[derive(Args, Debug)]
pub(crate) struct RemoveArguments {
    /// The member's ID.
    id: u64,
    #[command(flatten)]
    auth: AuthArguments,
}

/// Flags of `ottla coordinator transfer-leader`.
#[derive(Args, Debug)]
pub(crate) struct TransferArguments {
    /// The new leader [default: a member that is up to date]
    #[arg(long, value_name = "ID")]
    to: Option<u64>,
    #[command(flatten)]
    auth: AuthArguments,
}

/// Flags of `ottla coordinator snapshot`.
#[derive(Args, Debug)]
pub(crate) struct SnapshotArguments {
    /// Only this member; all by default.
    #[arg(long, value_name = "ID")]
    member: Option<u64>,
    #[command(flatten)]
    auth: AuthArguments,
}

/// Flags of `ottla coordinator top`.
#[derive(Args, Debug)]
pub(crate) struct TopArguments {
    /// The interval, such as 500 or 5s.
    #[arg(long, alias = "interval", default_value = "1s", value_parser = interval_ms)]
    interval_ms: u64,
    /// Stop after this many intervals.
    #[arg(short = 'n', long, value_name = "COUNT")]
    rounds: Option<u64>,
}

impl AuthArguments {
    /// Connects to the members and authenticates.
    pub(crate) async fn open(&self, context: &Context) -> anyhow::Result<EnsembleClient> {
        EnsembleClient::open_as(context, self.auth.as_deref()).await
    }
}

pub(crate) async fn status(context: &Context) -> anyhow::Result<()> {
    let mut ensemble = EnsembleClient::open(context).await?;
    let statuses = ensemble.statuses().await;
    print_statuses(context.output, &statuses)?;
    print_missing(&ensemble);
    if statuses.iter().all(|status| status.leader_id.is_none()) {
        let is_new = statuses.iter().all(|status| status.zxid == Zxid(0));
        let need = match is_new {
            true => "a new ensemble starts only once all its members run",
            false => "it needs a majority of its members",
        };
        eprintln!("The ensemble has no leader, so it serves no broker: {need}");
    }
    for status in &statuses {
        if let Some(failure) = &status.figures.failure {
            eprintln!("Member {} accepts no more changes: {failure}", status.member_id);
        }
        if !status.open_listeners.is_empty() {
            let (id, names) = (status.member_id, status.open_listeners.join(", "));
            let names = names.escape_debug();
            eprintln!("Member {id} is open to anyone, without authentication: listener {names}");
        }
    }
    Ok(())
}

fn print_statuses(output: Output, statuses: &[MemberStatus]) -> anyhow::Result<()> {
    let newest = statuses.iter().map(|status| status.figures.committed).max().unwrap_or_default();
    let head = [
        "member",
        "role",
        "leader",
        "term",
        "zxid",
        "lag",
        "nodes",
        "sessions",
        "watches",
        "connections",
        "outstanding",
        "log size",
        "flush p50 ms",
        "flush p99 ms",
        "tree digest",
        "uptime s",
        "version",
    ];
    output.rows(
        head,
        statuses.iter().map(|status| {
            let figures = &status.figures;
            let millis = |micros: u64| -> Value { (micros as f64 / 1_000.0).into() };
            [
                status.member_id.to_string().into(),
                figures.role.as_str().into(),
                status.leader_id.map(|id| id.to_string()).into(),
                figures.term.into(),
                status.zxid.0.into(),
                (newest.0 - status.zxid.0).max(0).into(),
                status.node_count.into(),
                status.session_count.into(),
                status.watch_count.into(),
                figures.connections.into(),
                figures.outstanding.into(),
                if output.json {
                    figures.log_size.into()
                } else {
                    size_text(figures.log_size as f64).into()
                },
                millis(figures.flush_micros_p50),
                millis(figures.flush_micros_p99),
                format!("{:016x}", status.tree_digest).into(),
                (figures.uptime_ms / 1_000).into(),
                status.build_version.as_str().into(),
            ]
        }),
    )
}

fn print_missing(ensemble: &EnsembleClient) {
    for (address, reason) in &ensemble.missing {
        eprintln!("No answer from {address}: {reason}");
    }
}

pub(crate) async fn members(context: &Context) -> anyhow::Result<()> {
    let mut ensemble = EnsembleClient::open(context).await?;
    // The leader knows how far the others are.
    let leader_id = ensemble.known.leader_id;
    let mut known = ensemble.known.clone();
    if let Some(at_leader) = ensemble.members_at(leader_id).await {
        known = at_leader;
    }
    context.output.rows(
        ["member", "role", "leads", "answers", "acknowledged", "peer address", "client address"],
        known.members.iter().map(|(id, member)| {
            [
                id.to_string().into(),
                role_of(member).into(),
                (known.leader_id == Some(*id)).into(),
                ensemble.reaches(*id).into(),
                member.acknowledged.map(|zxid| zxid.0).into(),
                some(&member.peer_address),
                some(&member.client_address),
            ]
        }),
    )?;
    print_missing(&ensemble);
    Ok(())
}

/// A rejoining member is a learner only until it has caught up.
fn role_of(member: &MemberInfo) -> &'static str {
    match (member.is_learner, member.rejoining) {
        (false, _) => "voter",
        (true, false) => "learner",
        (true, true) => "rejoining",
    }
}

fn some(text: &str) -> Value {
    if text.is_empty() { Value::Null } else { text.into() }
}

pub(crate) async fn add(context: &Context, arguments: AddArguments) -> anyhow::Result<()> {
    let id = MemberId(arguments.id);
    let member = MemberInfo {
        is_learner: arguments.learner,
        peer_address: arguments.peer,
        client_address: arguments.client,
        ..MemberInfo::default()
    };
    let mut ensemble = arguments.auth.open(context).await?;
    let at_leader = ensemble.members_at(ensemble.known.leader_id).await;
    let members = &at_leader.as_ref().unwrap_or(&ensemble.known).members;
    check_addresses(id, &member, members)?;
    let (before, output) = (members.get(&id).cloned(), context.output);
    let result = json!({ "member": id.to_string() });
    ensemble.send_to_leader(AdminRequest::AddMember { id, member: member.clone() }).await?;
    let Some(before) = before else {
        return output.done(result, format_args!("Added member {id}"));
    };
    if (before.is_learner && !before.rejoining) != member.is_learner {
        let role = role_of(&before);
        eprintln!(
            "Warning: member {id} stays a {role}; to change that, remove it and add it again"
        );
    }
    output.done(result, format_args!("Changed the addresses of member {id}"))
}

/// Fails for an address of another member: the ensemble would count a voter that does not exist.
fn check_addresses(
    id: MemberId,
    member: &MemberInfo,
    members: &BTreeMap<MemberId, MemberInfo>,
) -> anyhow::Result<()> {
    let plain = |address: &str| {
        let address = address.trim().to_ascii_lowercase();
        address
            .strip_prefix("localhost:")
            .map(|port| format!("127.0.0.1:{port}"))
            .unwrap_or(address)
    };
    for (flag, address) in [("--peer", &member.peer_address), ("--client", &member.client_address)]
    {
        let has_it = |other: &MemberInfo| {
            [&other.peer_address, &other.client_address]
                .iter()
                .any(|it| plain(it) == plain(address))
        };
        let owner = members.iter().find(|(other, info)| **other != id && has_it(info));
        if let Some((owner, _)) = owner.filter(|_| !address.is_empty()) {
            return Err(misuse(format!(
                "{flag} {address} is an address of member {owner}; give member {id} its own, or \
                 remove member {owner} first"
            )));
        }
    }
    Ok(())
}

pub(crate) async fn remove(context: &Context, arguments: RemoveArguments) -> anyhow::Result<()> {
    let id = MemberId(arguments.id);
    let mut ensemble = arguments.auth.open(context).await?;
    ensemble.send_to_leader(AdminRequest::RemoveMember { id }).await?;
    context.output.done(json!({ "member": id.to_string() }), format_args!("Removed member {id}"))
}

pub(crate) async fn transfer_leader(
    context: &Context,
    arguments: TransferArguments,
) -> anyhow::Result<()> {
    let to = arguments.to.map(MemberId);
    let mut ensemble = arguments.auth.open(context).await?;
    let from = ensemble.send_to_leader(AdminRequest::TransferLeadership { to }).await?;
    let result = json!({ "from": from.to_string(), "to": to.map(|to| to.to_string()) });
    let message = match to {
        Some(to) if to == from => format!("Nothing was changed: member {to} leads already"),
        Some(to) => format!("Transferring leadership from member {from} to {to}"),
        None => format!("Transferring leadership away from member {from}"),
    };
    context.output.outcome(Some(to != Some(from)), result, message)
}

pub(crate) async fn snapshot(
    context: &Context,
    arguments: SnapshotArguments,
) -> anyhow::Result<()> {
    let mut ensemble = arguments.auth.open(context).await?;
    let ids = match arguments.member {
        Some(id) => vec![MemberId(id)],
        None => ensemble.ids(),
    };
    for id in ids {
        ensemble.send(id, AdminRequest::TakeSnapshot).await?;
        let result = json!({ "member": id.to_string() });
        context.output.done(result, format_args!("Member {id} is writing a snapshot"))?;
    }
    print_missing(&ensemble);
    Ok(())
}

/// Compares the digests of all members at a zxid that all have applied.
pub(crate) async fn verify(context: &Context) -> anyhow::Result<()> {
    let mut ensemble = EnsembleClient::open(context).await?;
    let mut goal = None;
    for round in 0..VERIFY_ROUNDS {
        if round > 0 {
            tokio::time::sleep(VERIFY_PAUSE).await;
        }
        let histories = ensemble.digests().await;
        // A member that is catching up agrees with the others only about their past.
        let ends = || {
            histories.values().filter_map(|history| history.iter().map(|state| state.zxid).max())
        };
        goal = goal.or(ends().max());
        if ends().min() < goal && disagreement(&histories).is_none() {
            continue;
        }
        let Some(zxid) = newest_in_common(&histories) else { continue };
        let digests: BTreeMap<MemberId, u64> = histories
            .iter()
            .filter_map(|(id, history)| {
                let state = history.iter().find(|state| state.zxid == zxid)?;
                Some((*id, state.digest))
            })
            .collect();
        context.output.rows(
            ["member", "zxid", "digest"],
            digests.iter().map(|(id, digest)| {
                [id.to_string().into(), zxid.0.into(), format!("{digest:016x}").into()]
            }),
        )?;
        print_missing(&ensemble);
        if let Some((first, second, at)) = disagreement(&histories) {
            bail!("members {first} and {second} differ at zxid {at}: one of them has damaged data");
        }
        let silent = ensemble.known.members.keys().filter(|id| !digests.contains_key(id)).count();
        if silent > 0 || !ensemble.missing.is_empty() {
            bail!("{} members agree, but not all members answered", digests.len());
        }
        return context.output.remark(format_args!("All {} members agree", digests.len()));
    }
    print_missing(&ensemble);
    bail!(
        "cannot compare the members: one of them is too far behind; try again later. If \
         \"ottla coordinator members\" does not list it, it needs \"ottla coordinator add\""
    )
}

/// The newest zxid for which all members have a digest.
fn newest_in_common(histories: &BTreeMap<MemberId, Vec<StateDigest>>) -> Option<Zxid> {
    let sets = histories.values().map(|history| history.iter().map(|state| state.zxid));
    let mut sets = sets.map(Iterator::collect::<BTreeSet<Zxid>>);
    let first = sets.next()?;
    sets.fold(first, |common, set| &common & &set).last().copied()
}

/// Two members whose digests differ, and the first zxid at which they do.
fn disagreement(
    histories: &BTreeMap<MemberId, Vec<StateDigest>>,
) -> Option<(MemberId, MemberId, Zxid)> {
    let mut seen: BTreeMap<Zxid, (MemberId, u64)> = BTreeMap::new();
    let states =
        histories.iter().flat_map(|(id, history)| history.iter().map(move |state| (id, state)));
    let differing = states.filter_map(|(id, state)| {
        let (first, digest) = *seen.entry(state.zxid).or_insert((*id, state.digest));
        (digest != state.digest).then_some((first, *id, state.zxid))
    });
    differing.min_by_key(|(_, _, zxid)| *zxid)
}

/// A member's status, and when it was read.
struct Sample {
    status: MemberStatus,
    at: Instant,
}

pub(crate) async fn top(context: &Context, arguments: &TopArguments) -> anyhow::Result<()> {
    let output = context.output;
    let clears = !output.json && std::io::stdout().is_terminal();
    let mut ticks = tokio::time::interval(Duration::from_millis(arguments.interval_ms));
    let mut ensemble = EnsembleClient::open(context).await?;
    let mut before: BTreeMap<MemberId, Sample> = BTreeMap::new();
    let mut rounds = arguments.rounds.unwrap_or(u64::MAX);
    while rounds > 0 {
        rounds -= 1;
        ticks.tick().await;
        if !ensemble.missing.is_empty() {
            match EnsembleClient::open(context).await {
                Ok(again) => ensemble = again,
                Err(error) => eprintln!("{error}"),
            }
        }
        let statuses = ensemble.statuses().await;
        if clears {
            // Moves the cursor to the top left and clears the screen.
            output.line(format_args!("\x1b[H\x1b[J{}", headline(&statuses)))?;
        }
        print_top(output, &statuses, &before)?;
        if clears {
            for (address, reason) in &ensemble.missing {
                output.line(format_args!("No answer from {address}: {reason}"))?;
            }
        }
        let at = Instant::now();
        let samples = statuses.into_iter().map(|status| (status.member_id, Sample { status, at }));
        before = samples.collect();
    }
    Ok(())
}

fn headline(statuses: &[MemberStatus]) -> String {
    let leader = statuses.iter().find_map(|status| status.leader_id);
    let leader = leader.map_or("no leader".to_owned(), |id| format!("member {id} leads"));
    let first = statuses.first();
    let nodes = first.map_or(0, |status| status.node_count);
    let sessions = first.map_or(0, |status| status.session_count);
    format!("{leader}, {} nodes, {} sessions", count_text(nodes), count_text(sessions))
}

fn print_top(
    output: Output,
    statuses: &[MemberStatus],
    before: &BTreeMap<MemberId, Sample>,
) -> anyhow::Result<()> {
    let newest = statuses.iter().map(|status| status.figures.committed).max().unwrap_or_default();
    output.rows(
        [
            "member",
            "role",
            "term",
            "zxid",
            "lag",
            "changes/s",
            "requests/s",
            "flushes/s",
            "last flush ms",
            "connections",
            "outstanding",
        ],
        statuses.iter().map(|status| {
            let figures = &status.figures;
            let earlier = before.get(&status.member_id);
            let rate = |now: u64, then: fn(&MemberStatus) -> u64| -> Value {
                let Some(earlier) = earlier else { return Value::Null };
                let count = now.saturating_sub(then(&earlier.status));
                (count as f64 / earlier.at.elapsed().as_secs_f64().max(0.001)).round().into()
            };
            [
                status.member_id.to_string().into(),
                figures.role.as_str().into(),
                figures.term.into(),
                status.zxid.0.into(),
                (newest.0 - status.zxid.0).max(0).into(),
                rate(status.zxid.0.unsigned_abs(), |status| status.zxid.0.unsigned_abs()),
                rate(figures.requests, |status| status.figures.requests),
                rate(figures.flushes, |status| status.figures.flushes),
                (figures.flush_micros_last as f64 / 1_000.0).into(),
                figures.connections.into(),
                figures.outstanding.into(),
            ]
        }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(states: &[(i64, u64)]) -> Vec<StateDigest> {
        states
            .iter()
            .map(|(zxid, digest)| StateDigest { zxid: Zxid(*zxid), digest: *digest })
            .collect()
    }

    #[test]
    fn members_are_compared_at_a_common_zxid() {
        let mut histories = BTreeMap::from([
            (MemberId(1), history(&[(1, 10), (2, 20), (3, 30)])),
            (MemberId(2), history(&[(1, 10), (2, 20)])),
            (MemberId(3), history(&[(2, 20), (4, 40)])),
        ]);
        assert_eq!(newest_in_common(&histories), Some(Zxid(2)));
        assert_eq!(disagreement(&histories), None);
        histories.insert(MemberId(3), history(&[(1, 11), (2, 21)]));
        assert_eq!(disagreement(&histories), Some((MemberId(1), MemberId(3), Zxid(1))));
        histories.insert(MemberId(4), history(&[(9, 1)]));
        assert_eq!(newest_in_common(&histories), None);
    }
}
