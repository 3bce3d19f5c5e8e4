//! The operations on the tree. Each checks everything before it changes anything, in ZooKeeper's
//! order, so that a request fails with the same error as there.

use std::sync::Arc;

use bytes::Bytes;
use ottla_common::coordination::protocol::{
    Acl, ChangeKind, CoordinationError, CreateMode, Op, OpResult, permission,
};
use ottla_common::types::{SessionId, Zxid};

use super::command::{AclList, Change};
use super::node::{Node, NodeKind};
use super::{CommandContext, NodeRef, RESERVED, Tree, acl, is_idle, path, size_of};
use crate::limits::{DELETE_RECURSIVE_NODES_MAX, TTL_MAX_MS};

pub(super) type Result<T, E = CoordinationError> = std::result::Result<T, E>;

/// The node that a client asks to create.
struct NewNode<'a> {
    path: &'a str,
    data: Option<&'a [u8]>,
    mode: CreateMode,
    acl: &'a [Acl],
}

impl Tree {
    /// Applies one operation. If it fails, nothing has changed.
    pub(super) fn apply(&mut self, context: &mut CommandContext<'_>, op: &Op) -> Result<OpResult> {
        match op {
            Op::Create { path, data, mode, acl } => {
                self.create(context, &NewNode { path, data: Some(data), mode: *mode, acl })
            }
            Op::CreateWithoutData { path, mode, acl } => {
                self.create(context, &NewNode { path, data: None, mode: *mode, acl })
            }
            Op::Delete { path, version } => self.delete(context, path, *version),
            Op::DeleteRecursive { path, version } => self.delete_recursive(context, path, *version),
            Op::SetData { path, data, version } => {
                self.set_data(context, path, Some(data), *version)
            }
            Op::ClearData { path, version } => self.set_data(context, path, None, *version),
            Op::SetAcl { path, acl, version } => self.set_acl(context, path, acl, *version),
            Op::Check { path, version, czxid } => self.check(context, path, *version, *czxid),
            Op::CheckAbsent { path } => self.check_absent(context, path),
            Op::Import(node) => self.import(context, node),
        }
    }

    fn create(&mut self, context: &mut CommandContext<'_>, new: &NewNode<'_>) -> Result<OpResult> {
        let (kind, is_sequential) = kind_of(new.mode, context.session_id)?;
        if is_sequential {
            // With a digit in place of the number, since the prefix may end in a slash.
            path::validate(&format!("{}1", new.path))?;
        } else {
            path::validate(new.path)?;
        }
        let size = new.data.map_or(0, <[u8]>::len);
        context.check_data_size(size)?;
        let Some((parent_path, _)) = new.path.rsplit_once('/') else {
            unreachable!("a valid path has a slash");
        };
        let parent_path = if parent_path.is_empty() { "/" } else { parent_path };
        let acl = acl::resolve(new.acl, context.identities)?;
        let parent = self.existing(parent_path)?;
        acl::check(&parent.acl, permission::CREATE, context.identities, new.path)?;
        let path = if is_sequential {
            format!("{}{:010}", new.path, parent.children_created)
        } else {
            new.path.to_owned()
        };
        // The sequence number may have made it too long.
        path::validate(&path)?;
        if self.node(&path).is_some() {
            return Err(CoordinationError::NodeExists { path });
        }
        if matches!(parent.kind, NodeKind::Ephemeral(_)) {
            let path = parent_path.to_owned();
            return Err(CoordinationError::NoChildrenForEphemerals { path });
        }
        self.check_quota(context, &path, 1, signed(size))?;
        Self::check_counting(context, &path)?;
        let parent_acl = Arc::clone(&parent.acl);
        let acl: AclList = if *acl == *parent_acl { Arc::clone(&parent_acl) } else { acl.into() };
        let mut node = Node::new(acl, kind, context.zxid, context.time_ms);
        node.set_data(new.data);
        let stat = node.stat();
        context.note(ChangeKind::Created, &path, &node, &parent_acl);
        self.attach(&path, node, |parent| {
            parent.children_created = parent.children_created.wrapping_add(1);
            parent.pzxid = context.zxid;
        });
        // If this is the stats node of a quota, initialises it with the current usage.
        self.begin_to_count(context, &path);
        self.count_for_quota(&path, 1, signed(size));
        Ok(OpResult::Created { path, stat })
    }

    fn delete(
        &mut self,
        context: &mut CommandContext<'_>,
        path: &str,
        version: Option<i32>,
    ) -> Result<OpResult> {
        let node = self.deletable(context, path, version)?;
        if !node.children.is_empty() {
            return Err(CoordinationError::NotEmpty { path: path.to_owned() });
        }
        self.remove_leaf(context, path);
        Ok(OpResult::Deleted)
    }

    fn delete_recursive(
        &mut self,
        context: &mut CommandContext<'_>,
        path: &str,
        version: Option<i32>,
    ) -> Result<OpResult> {
        self.deletable(context, path, version)?;
        let mut doomed = Vec::new();
        for (path, node) in self.walk(path) {
            if !node.children.is_empty() {
                acl::check(&node.acl, permission::DELETE, context.identities, &path)?;
            }
            if doomed.len() == DELETE_RECURSIVE_NODES_MAX {
                let limit = format!("{DELETE_RECURSIVE_NODES_MAX} nodes in a recursive delete");
                return Err(CoordinationError::LimitReached { limit });
            }
            doomed.push((path, node));
        }
        // Leaves first, as if a client deleted the nodes one by one.
        doomed.reverse();
        for (path, node) in &doomed {
            let parent_acl = self.parent_acl(path);
            context.note(ChangeKind::Deleted, path, node, &parent_acl);
            self.forget(path, node);
        }
        self.detach(path, context.zxid);
        for (path, node) in &doomed {
            self.count_for_quota(path, -1, -signed(node.data().len()));
        }
        Ok(OpResult::Deleted)
    }

    fn set_data(
        &mut self,
        context: &mut CommandContext<'_>,
        path: &str,
        data: Option<&[u8]>,
        version: Option<i32>,
    ) -> Result<OpResult> {
        path::validate(path)?;
        let size = data.map_or(0, <[u8]>::len);
        context.check_data_size(size)?;
        // Changes a copy, since looking the node up again would take as long as everything else.
        let mut node = self.existing(path)?.into_shared();
        acl::check(&node.acl, permission::WRITE, context.identities, path)?;
        check_version(node.version, version, path)?;
        let grown = signed(size) - signed(node.data().len());
        self.check_quota(context, path, 0, grown)?;
        let (old_digest, old_size) = (node.digest(path), size_of(path, &node));
        let changed = Arc::make_mut(&mut node);
        changed.set_data(data);
        changed.version = changed.version.wrapping_add(1);
        changed.mzxid = context.zxid;
        changed.mtime_ms = context.time_ms;
        self.replace(path, old_digest, old_size, Arc::clone(&node));
        self.count_for_quota(path, 0, grown);
        context.note(ChangeKind::DataSet, path, &node, &self.parent_acl(path));
        Ok(OpResult::Set { stat: node.stat() })
    }

    /// Updates `/zookeeper/config`. This is not a client's request, so no ACL applies. The node's
    /// version stays -1, as in ZooKeeper.
    pub(super) fn set_config(&mut self, context: &mut CommandContext<'_>, config: &str) {
        const PATH: &str = "/zookeeper/config";
        self.update(PATH, |node| {
            node.set_data(Some(config.as_bytes()));
            node.version = -1;
            node.mzxid = context.zxid;
            node.mtime_ms = context.time_ms;
        });
        if let Some(node) = self.node(PATH) {
            context.note(ChangeKind::DataSet, PATH, &node, &self.parent_acl(PATH));
        }
    }

    fn set_acl(
        &mut self,
        context: &mut CommandContext<'_>,
        path: &str,
        asked: &[Acl],
        version: Option<i32>,
    ) -> Result<OpResult> {
        path::validate(path)?;
        let acl: AclList = acl::resolve(asked, context.identities)?.into();
        let node = self.existing(path)?;
        acl::check(&node.acl, permission::ADMIN, context.identities, path)?;
        check_version(node.aversion, version, path)?;
        let before = Arc::clone(&node.acl);
        self.update(path, |node| {
            node.acl = acl;
            node.aversion = node.aversion.wrapping_add(1);
        });
        let node = self.existing(path)?;
        let stat = node.stat();
        context.note(ChangeKind::AclSet, path, &node, &self.parent_acl(path));
        if let Some(change) = context.changes.last_mut() {
            change.acl_before = Some(before);
        }
        Ok(OpResult::Set { stat })
    }

    fn check(
        &self,
        context: &CommandContext<'_>,
        path: &str,
        version: Option<i32>,
        czxid: Option<Zxid>,
    ) -> Result<OpResult> {
        path::validate(path)?;
        let node = self.existing(path)?;
        acl::check(&node.acl, permission::READ, context.identities, path)?;
        check_version(node.version, version, path)?;
        if czxid.is_some_and(|czxid| czxid != node.czxid) {
            return Err(CoordinationError::BadVersion { path: path.to_owned() });
        }
        Ok(OpResult::Checked)
    }

    fn check_absent(&self, context: &CommandContext<'_>, path: &str) -> Result<OpResult> {
        path::validate(path)?;
        match self.node(path) {
            None => Ok(OpResult::Checked),
            Some(node) => {
                acl::check(&node.acl, permission::READ, context.identities, path)?;
                Err(CoordinationError::NodeExists { path: path.to_owned() })
            }
        }
    }

    /// Deletes all ephemeral nodes of a session.
    pub(super) fn remove_ephemerals(
        &mut self,
        context: &mut CommandContext<'_>,
        session_id: SessionId,
    ) {
        let paths: Vec<_> = self.ephemerals_of(session_id).cloned().collect();
        for path in paths {
            self.remove_leaf(context, &path);
        }
    }

    /// Deletes a node if it is idle at the time of the command. Returns whether it was.
    pub(super) fn remove_if_idle(&mut self, context: &mut CommandContext<'_>, path: &str) -> bool {
        let is_idle = self.node(path).is_some_and(|node| is_idle(&node, context.time_ms));
        if is_idle {
            self.remove_leaf(context, path);
        }
        is_idle
    }

    fn remove_leaf(&mut self, context: &mut CommandContext<'_>, path: &str) {
        let parent_acl = self.parent_acl(path);
        let node = self.detach(path, context.zxid);
        self.forget(path, &node);
        context.note(ChangeKind::Deleted, path, &node, &parent_acl);
        self.count_for_quota(path, -1, -signed(node.data().len()));
    }

    pub(super) fn existing(&self, path: &str) -> Result<NodeRef<'_>> {
        self.node(path).ok_or_else(|| CoordinationError::NoNode { path: path.to_owned() })
    }

    /// The node, if the client may delete it. Does not check whether it has children.
    fn deletable(
        &self,
        context: &CommandContext<'_>,
        path: &str,
        version: Option<i32>,
    ) -> Result<NodeRef<'_>> {
        path::validate(path)?;
        if RESERVED.contains(&path) {
            let reason = format!("the node {path} is reserved");
            return Err(CoordinationError::BadArguments { reason });
        }
        let missing = || CoordinationError::NoNode { path: path.to_owned() };
        let parent = path::split(path).and_then(|(parent, _)| self.node(parent));
        let parent = parent.ok_or_else(missing)?;
        acl::check(&parent.acl, permission::DELETE, context.identities, path)?;
        let node = self.existing(path)?;
        check_version(node.version, version, path)?;
        Ok(node)
    }

    /// The ACL of a node's parent; for the root, its own.
    pub(super) fn parent_acl(&self, path: &str) -> AclList {
        let parent = path::split(path).map_or("/", |(parent, _)| parent);
        self.node(parent).map_or_else(acl::open, |parent| Arc::clone(&parent.acl))
    }
}

impl CommandContext<'_> {
    /// Records a change, for watches and subscriptions. `node` has the state after the change, or
    /// for a deletion, before it.
    pub(super) fn note(&mut self, kind: ChangeKind, path: &str, node: &Node, parent_acl: &AclList) {
        let is_deletion = kind == ChangeKind::Deleted;
        if self.changes.is_empty() {
            // Most commands change one node, and changes are kept for a while, so do not reserve
            // more.
            self.changes.reserve_exact(1);
        }
        self.changes.push(Change {
            kind,
            path: path.into(),
            data: if is_deletion { Bytes::new() } else { node.shared_data() },
            stat: node.stat(),
            acl: Arc::clone(&node.acl),
            acl_before: None,
            parent_acl: Arc::clone(parent_acl),
        });
    }
}

/// The kind of node that a mode creates, and whether it is sequential.
pub(super) fn kind_of(mode: CreateMode, session_id: SessionId) -> Result<(NodeKind, bool)> {
    let ttl = |ttl_ms: u64| {
        if (1..=TTL_MAX_MS).contains(&ttl_ms) {
            Ok(NodeKind::Ttl { ttl_ms })
        } else {
            let reason = format!("a time to live of {ttl_ms} ms is not between 1 and {TTL_MAX_MS}");
            Err(CoordinationError::BadArguments { reason })
        }
    };
    Ok(match mode {
        CreateMode::Persistent => (NodeKind::Persistent, false),
        CreateMode::PersistentSequential => (NodeKind::Persistent, true),
        CreateMode::Ephemeral => (NodeKind::Ephemeral(session_id), false),
        CreateMode::EphemeralSequential => (NodeKind::Ephemeral(session_id), true),
        CreateMode::Container => (NodeKind::Container, false),
        CreateMode::PersistentWithTtl { ttl_ms } => (ttl(ttl_ms)?, false),
        CreateMode::PersistentSequentialWithTtl { ttl_ms } => (ttl(ttl_ms)?, true),
    })
}

/// A length as a signed number, for differences.
pub(super) fn signed(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

impl CommandContext<'_> {
    pub(super) fn check_data_size(&self, size: usize) -> Result<()> {
        if size <= self.data_size_max {
            return Ok(());
        }
        let limit = format!("{} bytes of data in a node", self.data_size_max);
        Err(CoordinationError::LimitReached { limit })
    }
}

fn check_version(actual: i32, expected: Option<i32>, path: &str) -> Result<()> {
    match expected {
        Some(expected) if expected != actual => {
            Err(CoordinationError::BadVersion { path: path.to_owned() })
        }
        _ => Ok(()),
    }
}
