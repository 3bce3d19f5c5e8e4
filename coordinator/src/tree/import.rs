//! [`Op::Import`](ottla_common::coordination::protocol::Op::Import): writes a node as it is in
//! another ensemble, with the versions, times and counters that its clients rely on.
//! `ottla coordinator import` uses it to copy that ensemble, the source, into this one.

use std::sync::Arc;

use ottla_common::coordination::protocol::{
    ChangeKind, CoordinationError, ImportedNode, OpResult, permission,
};
use ottla_common::types::{SessionId, Zxid};

use super::command::AclList;
use super::node::{Node, NodeKind};
use super::ops::{Result, kind_of, signed};
use super::{CommandContext, Tree, acl, path, size_of};

/// The parts of an import that were validated without the tree.
struct Incoming<'a> {
    new: &'a ImportedNode,
    kind: NodeKind,
    acl: AclList,
}

impl Tree {
    /// Creates or replaces the node. If this fails, nothing has changed.
    pub(super) fn import(
        &mut self,
        context: &mut CommandContext<'_>,
        new: &ImportedNode,
    ) -> Result<OpResult> {
        path::validate(&new.path)?;
        context.check_data_size(new.data.as_ref().map_or(0, Vec::len))?;
        let acl = acl::resolve(&new.acl, context.identities)?.into();
        let incoming = Incoming { new, kind: imported_kind(new)?, acl };
        match new.replaces {
            None => self.import_new(context, incoming),
            Some(mzxid) => self.import_over(context, incoming, mzxid),
        }
    }

    fn import_new(
        &mut self,
        context: &mut CommandContext<'_>,
        incoming: Incoming<'_>,
    ) -> Result<OpResult> {
        let Incoming { new, kind, acl } = incoming;
        let path = &new.path;
        let exists = || CoordinationError::NodeExists { path: path.clone() };
        let (parent_path, _) = path::split(path).ok_or_else(exists)?;
        let parent = self.existing(parent_path)?;
        acl::check(&parent.acl, permission::CREATE, context.identities, path)?;
        if self.node(path).is_some() {
            return Err(exists());
        }
        if matches!(parent.kind, NodeKind::Ephemeral(_)) {
            let path = parent_path.to_owned();
            return Err(CoordinationError::NoChildrenForEphemerals { path });
        }
        let parent_acl = Arc::clone(&parent.acl);
        let mut node = Node::new(acl, kind, context.zxid, new.ctime_ms);
        fill(&mut node, new);
        let size = signed(node.data().len());
        self.check_quota(context, path, 1, size)?;
        Self::check_counting(context, path)?;
        let stat = node.stat();
        context.note(ChangeKind::Created, path, &node, &parent_acl);
        self.attach(path, node, |parent| {
            // `siblings_created` is the parent's counter in the source, which numbers sequential
            // children and includes this child. If ours is higher, other clients create children
            // here too: then this is one more, so that `cversion` keeps increasing.
            if new.siblings_created.wrapping_sub(parent.children_created) < 0 {
                parent.children_created = parent.children_created.wrapping_add(1);
            }
            raise(&mut parent.children_created, new.siblings_created);
            parent.pzxid = context.zxid;
        });
        // If this is the stats node of a quota, initialises it with the current usage.
        self.begin_to_count(context, path);
        self.count_for_quota(path, 1, size);
        Ok(OpResult::Created { path: path.clone(), stat })
    }

    /// Replaces an existing node, if it was last changed at `mzxid`. Its children stay.
    fn import_over(
        &mut self,
        context: &mut CommandContext<'_>,
        incoming: Incoming<'_>,
        mzxid: Zxid,
    ) -> Result<OpResult> {
        let Incoming { new, kind, acl } = incoming;
        let path = new.path.as_str();
        let mut node = self.existing(path)?.into_shared();
        acl::check(&node.acl, permission::WRITE, context.identities, path)?;
        acl::check(&node.acl, permission::ADMIN, context.identities, path)?;
        if node.mzxid != mzxid {
            return Err(CoordinationError::BadVersion { path: path.to_owned() });
        }
        if matches!(node.kind, NodeKind::Ephemeral(_)) {
            return Err(CoordinationError::NodeExists { path: path.to_owned() });
        }
        let parent_acl = self.parent_acl(path);
        // An import never turns an existing container or TTL node into a persistent one, because
        // ZooKeeper does not tell its clients which nodes are of those kinds.
        let kind = if kind == NodeKind::Persistent { node.kind } else { kind };
        if kind != node.kind {
            // A container or a TTL leads to the node's deletion, so it needs that permission.
            acl::check(&parent_acl, permission::DELETE, context.identities, path)?;
        }
        let size = new.data.as_ref().map_or(0, Vec::len);
        let grown = signed(size) - signed(node.data().len());
        self.check_quota(context, path, 0, grown)?;
        let (old_digest, old_size) = (node.digest(path), size_of(path, &node));
        let acl_before = Arc::clone(&node.acl);
        let changed = Arc::make_mut(&mut node);
        if changed.ctime_ms != new.ctime_ms {
            // The source has deleted the node and created it again.
            (changed.czxid, changed.ctime_ms) = (context.zxid, new.ctime_ms);
        }
        (changed.acl, changed.kind, changed.mzxid) = (acl, kind, context.zxid);
        fill(changed, new);
        self.replace(path, old_digest, old_size, Arc::clone(&node));
        if kind != NodeKind::Persistent {
            self.expiring.insert(path.into(), ());
        }
        self.count_for_quota(path, 0, grown);
        context.note(ChangeKind::DataSet, path, &node, &parent_acl);
        if let Some(change) = context.changes.last_mut() {
            change.acl_before = Some(acl_before);
        }
        Ok(OpResult::Set { stat: node.stat() })
    }
}

/// Copies the fields that are not zxids and do not depend on the client.
fn fill(node: &mut Node, new: &ImportedNode) {
    node.set_data(new.data.as_deref());
    node.mtime_ms = new.mtime_ms;
    node.version = new.version;
    node.aversion = new.aversion;
    raise(&mut node.children_created, new.children_created);
}

/// Raises a counter of children to `to`. Both may have wrapped around, as in ZooKeeper.
fn raise(counter: &mut i32, to: i32) {
    if to.wrapping_sub(*counter) > 0 {
        *counter = to;
    }
}

/// The kind of the node. Ephemeral and sequential nodes are refused.
fn imported_kind(new: &ImportedNode) -> Result<NodeKind> {
    match kind_of(new.mode, SessionId(0))? {
        (kind @ (NodeKind::Persistent | NodeKind::Container | NodeKind::Ttl { .. }), false) => {
            Ok(kind)
        }
        _ => {
            let reason = "ephemeral and sequential nodes cannot be imported".to_owned();
            Err(CoordinationError::BadArguments { reason })
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_common::coordination::protocol::{Acl, CreateMode, Op, Stat};

    use super::*;
    use crate::tree::{Action, Command, Effect, Identity, Outcome, StateMachine};

    fn apply(machine: &mut StateMachine, identities: &[Identity], op: Op) -> Outcome {
        let identities = identities.to_vec();
        let command = Command { identities, ..Command::by_ensemble(Action::Write(op)) };
        let digest_is_right = |machine: &StateMachine| {
            let records = machine.snapshot_records().map(Ok::<_, crate::tree::SnapshotError>);
            StateMachine::from_snapshot(records).unwrap().digest() == machine.digest()
        };
        let outcome = machine.apply(Zxid(machine.zxid().0 + 1), 9_000, &command).0;
        assert!(digest_is_right(machine));
        outcome
    }

    fn queue() -> ImportedNode {
        ImportedNode {
            path: "/queue".to_owned(),
            data: Some(b"q".to_vec()),
            acl: Acl::open(),
            ctime_ms: 1_000,
            mtime_ms: 2_000,
            version: 7,
            aversion: 2,
            children_created: 41,
            siblings_created: 12,
            ..ImportedNode::default()
        }
    }

    fn import(node: ImportedNode) -> Op {
        Op::Import(Box::new(node))
    }

    fn sequential(path: &str) -> Op {
        let mode = CreateMode::PersistentSequential;
        Op::Create { path: path.to_owned(), data: Vec::new(), mode, acl: Acl::open() }
    }

    fn created(outcome: Outcome) -> String {
        match outcome {
            Ok(Effect::Written(OpResult::Created { path, .. })) => path,
            other => panic!("{other:?}"),
        }
    }

    fn stat(machine: &StateMachine, path: &str) -> Stat {
        machine.tree().node(path).unwrap().stat()
    }

    #[test]
    fn sequential_children_are_numbered_from_where_the_source_was() {
        let mut machine = StateMachine::new();
        created(apply(&mut machine, &[], import(queue())));
        let child = ImportedNode {
            path: "/queue/n-0000000040".to_owned(),
            children_created: 0,
            siblings_created: 41,
            ..queue()
        };
        created(apply(&mut machine, &[], import(child)));
        assert_eq!(
            created(apply(&mut machine, &[], sequential("/queue/n-"))),
            "/queue/n-0000000041"
        );
        // Importing a child also updates the parent's counter.
        assert_eq!(created(apply(&mut machine, &[], sequential("/n-"))), "/n-0000000012");
    }

    #[test]
    fn versions_and_times_are_the_sources_and_zxids_our_own() {
        let mut machine = StateMachine::new();
        created(apply(&mut machine, &[], import(queue())));
        let expected = Stat {
            czxid: Zxid(1),
            mzxid: Zxid(1),
            pzxid: Zxid(1),
            ctime_ms: 1_000,
            mtime_ms: 2_000,
            version: 7,
            cversion: 82,
            aversion: 2,
            data_length: 1,
            ..Stat::default()
        };
        assert_eq!(stat(&machine, "/queue"), expected);
    }

    #[test]
    fn a_node_is_replaced_only_as_it_was_read_and_never_counts_backwards() {
        let mut machine = StateMachine::new();
        created(apply(&mut machine, &[], import(queue())));
        created(apply(&mut machine, &[], sequential("/queue/n-")));
        let mode = CreateMode::Container;
        let newer = ImportedNode { version: 8, mode, replaces: Some(Zxid(9)), ..queue() };
        let refused = apply(&mut machine, &[], import(newer.clone()));
        assert_eq!(refused, Err(CoordinationError::BadVersion { path: "/queue".to_owned() }));
        let refused = apply(&mut machine, &[], import(queue()));
        assert_eq!(refused, Err(CoordinationError::NodeExists { path: "/queue".to_owned() }));
        apply(&mut machine, &[], import(ImportedNode { replaces: Some(Zxid(1)), ..newer }))
            .unwrap();
        let stat = stat(&machine, "/queue");
        assert_eq!((stat.version, stat.czxid, stat.mzxid), (8, Zxid(1), Zxid(5)));
        assert_eq!(
            created(apply(&mut machine, &[], sequential("/queue/n-"))),
            "/queue/n-0000000042"
        );
        // Now a container, it is deleted with its last child.
        for name in ["n-0000000041", "n-0000000042"] {
            let path = format!("/queue/{name}");
            apply(&mut machine, &[], Op::Delete { path, version: None }).unwrap();
        }
        assert!(machine.tree().idle_nodes(0).map(|path| &**path).eq(["/queue"]));
    }

    #[test]
    fn access_lists_hold_for_imports() {
        let mut machine = StateMachine::new();
        let acl = vec![Acl { permissions: permission::READ, ..Acl::open().remove(0) }];
        let sealed = ImportedNode { acl, ..queue() };
        created(apply(&mut machine, &[], import(sealed.clone())));
        let (below, over) = (
            ImportedNode { path: "/queue/a".to_owned(), ..queue() },
            ImportedNode { replaces: Some(Zxid(1)), ..queue() },
        );
        for denied in [below.clone(), over.clone()] {
            let path = denied.path.clone();
            let outcome = apply(&mut machine, &[], import(denied));
            assert_eq!(outcome, Err(CoordinationError::NoAuth { path }));
        }
        let anyone = Identity { scheme: acl::SUPER.to_owned(), id: String::new() };
        for allowed in [below, over] {
            apply(&mut machine, std::slice::from_ref(&anyone), import(allowed)).unwrap();
        }
        let mode = CreateMode::Ephemeral;
        let refused = apply(&mut machine, &[anyone], import(ImportedNode { mode, ..queue() }));
        assert!(matches!(refused, Err(CoordinationError::BadArguments { .. })), "{refused:?}");
    }
}
