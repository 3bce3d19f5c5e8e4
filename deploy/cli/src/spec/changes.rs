//! The differences between a file and a cluster, as the changes that remove them. Pure.

mod order;
mod roles;

use std::cmp::Reverse;

use ottla_client::admin::{
    ClientQuotaEntity, ConfigResource, ConfigResourceType, NewTopic, QuotaPart,
};
use ottla_common::acl::AclBinding;
use ottla_common::role_requests::RoleChange;

use super::write::with_unit;
use super::{Line, Located, Mistake, ResourceSpec, Spec, is_transient};

/// A value that is set, changed or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Setting {
    pub key: String,
    pub old: Option<String>,
    pub new: Option<String>,
    pub line: Line,
}

/// What one request does.
#[derive(Debug)]
pub(crate) enum Action {
    CreateTopic(NewTopic),
    AddPartitions { topic: String, total: i32 },
    SetReplicationFactor { topic: String, factor: i16 },
    AlterConfigs(ConfigResource),
    AlterQuotas(ClientQuotaEntity),
    AddAcl(AclBinding),
    RemoveAcl(AclBinding),
    ChangeRole { name: String, change: RoleChange },
}

#[derive(Debug)]
pub(crate) struct Change {
    pub action: Action,
    pub settings: Vec<Setting>,
    pub line: Line,
}

#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// In the order in which they are made. ACLs and members are last, since they may take our own
    /// rights away.
    pub list: Vec<Change>,
    /// How many configs, ACLs and quotas stay that pruning would remove.
    pub not_pruned: usize,
    /// The topics of the cluster that the file does not name.
    pub other_topics: Vec<String>,
    pub mistakes: Vec<Mistake>,
    prunes: bool,
}

impl Changes {
    pub(crate) fn between(file: &Spec, cluster: &Spec, prunes: bool) -> Self {
        let mut changes = Self { prunes, ..Self::default() };
        for (resource, wanted) in &file.resources {
            match (cluster.resources.get(resource), resource.kind) {
                (None, ConfigResourceType::Topic) => changes.create(&resource.name, wanted),
                (None, _) => {
                    let cause = format!("{resource} is not running");
                    changes.mistakes.push(Mistake::new(wanted.line, cause));
                }
                (Some(has), _) => {
                    changes.resize(&resource.name, wanted, has);
                    changes.alter(Action::AlterConfigs(resource.clone()), wanted, has);
                }
            }
        }
        let others = cluster.resources.keys().filter(|it| !file.resources.contains_key(it));
        let others = others.filter(|it| it.kind == ConfigResourceType::Topic);
        changes.other_topics = others.map(|topic| topic.name.clone()).collect();
        if let (Some(wanted), Some(has)) = (&file.quotas, &cluster.quotas) {
            let none = ResourceSpec::default();
            for entity in wanted.keys().chain(has.keys().filter(|it| !wanted.contains_key(it))) {
                let [wanted, has] = [wanted, has].map(|all| all.get(entity).unwrap_or(&none));
                changes.alter(Action::AlterQuotas(entity.clone()), wanted, has);
            }
        }
        changes.add_to_roles(file, cluster);
        changes.acls(file, cluster);
        changes.remove_from_roles(file, cluster);
        changes.mistakes.extend(order::mistakes(&changes.list));
        order::sort(&mut changes.list, cluster);
        changes
    }

    fn create(&mut self, name: &str, wanted: &ResourceSpec) {
        let ResourceSpec { line, partitions, replication_factor, values } = wanted;
        let mut topic = NewTopic::new(name, -1, -1);
        let mut settings = Vec::new();
        if let Some(Located { value, line }) = *partitions {
            topic.partitions = value;
            settings.push(Setting::new("partitions", None, value.to_string(), line));
        }
        if let Some(Located { value, line }) = *replication_factor {
            topic.replication_factor = value;
            settings.push(Setting::new("replication-factor", None, value.to_string(), line));
        }
        for (key, Located { value, line }) in values {
            topic.configs.insert(key.clone(), value.clone());
            settings.push(Setting::new(key, None, value.clone(), *line));
        }
        self.list.push(Change { action: Action::CreateTopic(topic), settings, line: *line });
    }

    fn resize(&mut self, topic: &str, wanted: &ResourceSpec, has: &ResourceSpec) {
        if let (Some(Located { value: total, line }), Some(Located { value: now, .. })) =
            (wanted.partitions.clone(), has.partitions.clone())
        {
            if total < now {
                let cause = format!("topic {topic} has {now} partitions, and cannot have fewer");
                self.mistakes.push(Mistake::new(line, cause));
            } else if total > now {
                let set =
                    Setting::new("partitions", Some(now.to_string()), total.to_string(), line);
                let action = Action::AddPartitions { topic: topic.to_owned(), total };
                self.list.push(Change { action, settings: vec![set], line });
            }
        }
        let now = has.replication_factor.as_ref().map(|factor| factor.value);
        if let Some(Located { value: factor, line }) = wanted.replication_factor
            && now != Some(factor)
        {
            let now = now.map_or_else(|| "mixed".to_owned(), |now| now.to_string());
            let set = Setting::new("replication-factor", Some(now), factor.to_string(), line);
            let action = Action::SetReplicationFactor { topic: topic.to_owned(), factor };
            self.list.push(Change { action, settings: vec![set], line });
        }
    }

    fn alter(&mut self, action: Action, wanted: &ResourceSpec, has: &ResourceSpec) {
        let mut settings = Vec::new();
        for (key, Located { value, line }) in &wanted.values {
            let old = has.values.get(key).map(|old| old.value.clone());
            if !old.as_ref().is_some_and(|old| is_same(old, value)) {
                settings.push(Setting::new(key, old, value.clone(), *line));
            }
        }
        for (key, old) in &has.values {
            if !wanted.values.contains_key(key) && !is_transient(key) && self.may_remove() {
                let old = Some(old.value.clone());
                settings.push(Setting { key: key.clone(), old, new: None, line: wanted.line });
            }
        }
        if !settings.is_empty() {
            self.list.push(Change { action, settings, line: wanted.line });
        }
    }

    fn acls(&mut self, file: &Spec, cluster: &Spec) {
        let Some(wanted) = &file.acls else { return };
        let Some(has) = &cluster.acls else {
            let cause = "the cluster has no ACLs; they need authorizer.class.name in the brokers";
            self.mistakes.extend(wanted.values().min().map(|line| Mistake::new(*line, cause)));
            return;
        };
        for (acl, &line) in wanted.iter().filter(|(acl, _)| !has.contains_key(acl)) {
            if let Some(cause) = cluster.obstacle(acl, file) {
                self.mistakes.push(Mistake::new(line, format!("the ACL would not apply: {cause}")));
            }
            self.list.push(Change { action: Action::AddAcl(acl.clone()), settings: vec![], line });
        }
        for acl in has.keys().filter(|acl| !wanted.contains_key(acl)) {
            if cluster.lack_of_effect(acl).is_none() && self.may_remove() {
                let action = Action::RemoveAcl(acl.clone());
                self.list.push(Change { action, settings: Vec::new(), line: 0 });
            }
        }
    }

    /// Counts what stays for lack of pruning.
    fn may_remove(&mut self) -> bool {
        self.not_pruned += usize::from(!self.prunes);
        self.prunes
    }
}

/// Whether two values mean the same. Brokers may return a value in another spelling.
fn is_same(a: &str, b: &str) -> bool {
    let is_flag = |text: &str| ["true", "false"].contains(&text.to_lowercase().as_str());
    match (a.parse::<i64>(), b.parse::<i64>(), a.parse::<f64>(), b.parse::<f64>()) {
        (Ok(a), Ok(b), ..) => a == b,
        (_, _, Ok(a), Ok(b)) => a == b,
        _ if is_flag(a) => a.eq_ignore_ascii_case(b),
        _ => a.split(',').map(str::trim).eq(b.split(',').map(str::trim)),
    }
}

impl Setting {
    fn new(key: &str, old: Option<String>, new: String, line: Line) -> Self {
        Self { key: key.to_owned(), old, new: Some(new), line }
    }

    /// Its line of the diff.
    pub(crate) fn text(&self) -> String {
        let key = &self.key;
        match [&self.old, &self.new].map(|value| Some(with_unit(key, value.as_ref()?))) {
            [Some(old), Some(new)] => format!("~ {key}: {old} -> {new}"),
            [None, new] => format!("+ {key}: {}", new.unwrap_or_default()),
            [Some(old), None] => format!("- {key}: {old}"),
        }
    }
}

impl Change {
    /// Whether one request makes both. Between two, we might lose our own rights.
    pub(crate) fn shares_request(&self, next: &Self) -> bool {
        matches!(
            (&self.action, &next.action),
            (Action::AddAcl(_), Action::AddAcl(_)) | (Action::RemoveAcl(_), Action::RemoveAcl(_))
        )
    }

    /// `create`, `change` or `remove`.
    pub(crate) fn verb(&self) -> &'static str {
        match self.action {
            Action::CreateTopic(_) | Action::AddAcl(_) => "create",
            Action::ChangeRole { change: RoleChange::Create { .. }, .. } => "create",
            Action::RemoveAcl(_) | Action::ChangeRole { change: RoleChange::Delete, .. } => {
                "remove"
            }
            _ => "change",
        }
    }

    pub(crate) fn subject(&self) -> String {
        match &self.action {
            Action::CreateTopic(NewTopic { name: topic, .. })
            | Action::AddPartitions { topic, .. }
            | Action::SetReplicationFactor { topic, .. } => {
                ConfigResource::topic(topic).to_string()
            }
            Action::AlterConfigs(resource) => resource.to_string(),
            Action::AlterQuotas(entity) => {
                let part = |(part, name): (&QuotaPart, &Option<String>)| match name {
                    Some(name) => format!("{} {name:?}", part.wire()),
                    None => format!("the default {}", part.wire()),
                };
                format!("quotas of {}", entity.iter().map(part).collect::<Vec<_>>().join(" with "))
            }
            Action::AddAcl(acl) | Action::RemoveAcl(acl) => format!("ACL: {acl}"),
            Action::ChangeRole { name, .. } => format!("role {name:?}"),
        }
    }

    /// Places the cluster's refusal on the line of the first key that it names.
    pub(crate) fn refusal(&self, cause: String) -> Mistake {
        let lower = cause.to_lowercase();
        let named = self.settings.iter().filter_map(|Setting { key, line, .. }| {
            let at = lower.find(&key.to_lowercase().replace('-', " "))?;
            Some((at, Reverse(key.len()), *line))
        });
        let line = match (named.min(), &self.settings[..]) {
            (Some((.., line)), _) | (None, &[Setting { line, .. }]) => line,
            _ => self.line,
        };
        Mistake::new(line, cause)
    }
}
