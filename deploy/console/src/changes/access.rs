//! Changes of users, ACLs and quotas.

use futures_util::FutureExt;
use ottla_client::admin::{ClientQuotaEntity, QuotaPart};
use ottla_client::units::config_value;
use ottla_common::acl::{
    AclBinding, AclEntry, AclOperation, CLUSTER_NAME, HostPattern, PatternType, Permission,
    ResourcePattern, ResourceType, UnknownName,
};
use ottla_common::config::Secret;
use ottla_common::principal::Principal;
use ottla_common::scram::{ITERATIONS_DEFAULT, ScramMechanism};
use ottla_operations::{acls, quotas, users};

use super::form::{Done, Form, Plan, effect, field};
use crate::failure::{Failure, Outcome};
use crate::visit::Visit;

const QUOTAS: [(&str, &str); 5] = [
    ("producer_byte_rate", "Bytes written per second and broker"),
    ("consumer_byte_rate", "Bytes read per second and broker"),
    ("request_percentage", "Percent of a broker thread’s time"),
    ("controller_mutation_rate", "Partitions created or deleted per second"),
    ("connection_creation_rate", "Connections per second, of an address"),
];
const DEFAULT_ENTITY: &str = "<default>";

pub(super) async fn set_user(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let title = if visit.parameter("user").is_empty() { "Create user" } else { "Set password" };
    form.begin(title, title, "/users");
    let name = form.text(field("user", "Name").required());
    let password = Secret::new(form.password(field("password", "Password")));
    form.complete()?;
    let (name, admin) = (Principal::parse_user(&name)?.name, visit.admin().await?);
    let exists = admin.describe_users(Some(&name)).await?.contains_key(&name);
    let effects = vec![effect(&name, if exists { "old password" } else { "" }, "new password")];
    let warning = exists.then(|| "The user exists. Its clients need the new password.".to_owned());
    let command = visit.command("users set").argument(&name).text();
    let run = async move {
        for mechanism in ScramMechanism::ALL {
            users::set_password(&admin, &name, mechanism, &password, ITERATIONS_DEFAULT).await?;
        }
        Ok(Done { message: format!("Set the password of {name}"), next: "/users".to_owned() })
    };
    Ok(Plan { effects, warning, command, run: run.boxed() })
}

pub(super) async fn delete_user(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let (name, admin) = (visit.parameter("user").to_owned(), visit.admin().await?);
    let found = admin.describe_users(Some(&name)).await?.remove(&name);
    let found = found.ok_or_else(|| Failure::not_found(&format!("there is no user {name}")))?;
    let mechanisms: Vec<ScramMechanism> = found.into_keys().collect();
    form.begin(&format!("Delete user {name}"), "Delete user", "/users");
    form.note("Its clients can no longer authenticate. Its ACLs and quotas stay.");
    form.note("It loses the permissions of its roles.");
    form.confirm(&name);
    let effects = mechanisms.iter().map(|it| effect(&name, it.name(), "deleted")).collect();
    let is_own = visit.viewer.login.as_ref().is_some_and(|login| login.user == name);
    let warning = is_own.then(|| "This is the user that you are signed in as.".to_owned());
    let command = visit.command("users delete").argument(&name).text();
    let run = async move {
        for mechanism in mechanisms {
            admin.delete_credential(&name, mechanism).await?;
        }
        Ok(Done { message: format!("Deleted user {name}"), next: "/users".to_owned() })
    };
    Ok(Plan { effects, warning, command, run: run.boxed() })
}

/// `value` gives the parameters that describe an ACL in forms and links.
fn binding(value: &dyn Fn(&str) -> String) -> Result<AclBinding, UnknownName> {
    Ok(AclBinding {
        pattern: ResourcePattern {
            resource_type: value("type").parse()?,
            pattern_type: value("pattern").parse()?,
            name: value("name"),
        },
        entry: AclEntry {
            principal: value("principal"),
            host: HostPattern::new(value("host")),
            operation: value("operation").parse()?,
            permission: value("permission").parse()?,
        },
    })
}

fn acl_command(visit: &Visit, verb: &str, acl: &AclBinding) -> String {
    let AclBinding { pattern, entry } = acl;
    let command = visit.command(&format!("acls {verb}")).argument(&entry.principal);
    let command = match pattern.resource_type {
        ResourceType::Cluster => command.switch("--cluster", true),
        ResourceType::Topic => command.flag("--topic", &pattern.name),
        ResourceType::Group => command.flag("--group", &pattern.name),
        ResourceType::TransactionalId => command.flag("--transactional-id", &pattern.name),
        ResourceType::DelegationToken => command.flag("--delegation-token", &pattern.name),
        ResourceType::User => command.flag("--user-principal", &pattern.name),
    };
    let command = command.switch("--prefix", pattern.pattern_type == PatternType::Prefixed);
    let command = command.flag("--operation", entry.operation.name());
    command
        .switch("--deny", entry.permission == Permission::Deny)
        .flag("--host", entry.host.as_str())
        .text()
}

pub(super) async fn add_acl(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    form.begin("Add ACL", "Add ACL", "/acls");
    let hint = "Such as alice, Group:ops, Role:admins, or * for all.";
    let user = form.text(field("principal", "User").required().hint(hint));
    let permissions = [("Allow", "Allow"), ("Deny", "Deny")];
    let operations: Vec<_> = AclOperation::VALUES.iter().map(|it| (it.name(), it.name())).collect();
    let types: Vec<_> = ResourceType::VALUES.iter().map(|it| (it.name(), it.name())).collect();
    let patterns = [("Literal", "Exactly this name"), ("Prefixed", "All names that begin with it")];
    let mut values = vec![
        ("permission", form.choice(field("permission", "Permission"), &permissions)),
        (
            "operation",
            form.choice(field("operation", "Operation").starting_with("Read"), &operations),
        ),
        ("type", form.choice(field("type", "Resource"), &types)),
        ("name", form.text(field("name", "Name").hint("* for all. Empty for the cluster."))),
        ("pattern", form.choice(field("pattern", "Match"), &patterns)),
        ("host", form.text(field("host", "Client address").starting_with("*").required())),
    ];
    form.complete()?;
    values.push(("principal", Principal::parse_any(&user)?.to_string()));
    let value =
        |key: &str| values.iter().find(|it| it.0 == key).map(|it| it.1.clone()).unwrap_or_default();
    let mut acl = binding(&value).map_err(|error| error.to_string())?;
    if acl.pattern.resource_type == ResourceType::Cluster && acl.pattern.name.is_empty() {
        CLUSTER_NAME.clone_into(&mut acl.pattern.name);
    }
    acl.validate()?;
    if let Some(flaw) = acl.flaw() {
        return Err(Failure::invalid(&format!("the ACL would never apply: {flaw}")));
    }
    let (effects, command) = (acl_effects(&acl, true), acl_command(visit, "add", &acl));
    let admin = visit.admin().await?;
    if let Some(cause) = acls::obstacle(&admin, &acl.entry.principal).await? {
        return Err(Failure::invalid(&format!("the ACL would not apply: {cause}")));
    }
    let run = async move {
        admin.create_acls(std::slice::from_ref(&acl)).await?;
        Ok(Done { message: format!("Added the ACL: {acl}"), next: "/acls".to_owned() })
    };
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}

fn acl_effects(acl: &AclBinding, is_added: bool) -> Vec<[String; 3]> {
    let AclBinding { pattern, entry } = acl;
    let rule = format!("{} {} on {pattern}", entry.permission, entry.operation);
    let (before, after) = if is_added { ("", rule.as_str()) } else { (rule.as_str(), "removed") };
    vec![effect(&entry.principal, before, after)]
}

pub(super) async fn remove_acl(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    let acl = binding(&|key| visit.parameter(key).to_owned()).map_err(|error| error.to_string())?;
    form.begin("Remove ACL", "Remove ACL", "/acls");
    form.note(&acl.to_string());
    form.confirm(&acl.entry.principal);
    let (effects, command) = (acl_effects(&acl, false), acl_command(visit, "remove", &acl));
    let admin = visit.admin().await?;
    let run = async move {
        let message = format!("Removed the ACL: {acl}");
        if admin.delete_acls(&[acl.into()]).await?.is_empty() {
            return Err(Failure::not_found("there is no such ACL"));
        }
        Ok(Done { message, next: "/acls".to_owned() })
    };
    Ok(Plan { effects, warning: None, command, run: run.boxed() })
}

pub(super) async fn set_quota(visit: &Visit, form: &mut Form) -> Outcome<Plan> {
    form.begin("Set quota", "Save", "/quotas");
    form.note(
        "Name a user, a client ID, both, or an address. <default> stands for all without a quota.",
    );
    let mut entity = ClientQuotaEntity::new();
    let parts =
        [(QuotaPart::User, "User"), (QuotaPart::ClientId, "Client ID"), (QuotaPart::Ip, "Address")];
    for (part, label) in parts {
        let name = form.exact(field(part.wire(), label));
        if !name.is_empty() {
            entity.insert(part, (name != DEFAULT_ENTITY).then_some(name));
        }
    }
    let key = form.choice(field("key", "Quota"), &QUOTAS);
    let is_deleted =
        !visit.parameter("key").is_empty() && form.check(field("delete", "Remove the quota"));
    let typed = form.text(field("value", "Limit").hint("Byte rates may have units, such as 10MB."));
    if entity.is_empty() || (typed.is_empty() && !is_deleted) {
        let kind = crate::failure::FailureKind::Incomplete;
        return Err(Failure::new(kind, "enter whom the quota is for, and its limit"));
    }
    let value = match config_value(&key, &typed).ok().and_then(|value| value.parse::<f64>().ok()) {
        _ if is_deleted => None,
        Some(value) => Some(value),
        None => return Err(Failure::invalid(&format!("{typed} is not a limit"))),
    };
    let (admin, changes) = (visit.admin().await?, [(key.clone(), value)]);
    admin.alter_client_quotas(&entity, &changes, true).await?;
    let before = quotas::values(&admin, &entity).await?.get(&key).map(f64::to_string);
    let after = value.map_or("no limit".to_owned(), |value| value.to_string());
    let effects = vec![effect(&key, before.as_deref().unwrap_or("no limit"), &after)];
    let mut command = match is_deleted {
        true => visit.command("quotas delete").argument(&key),
        false => visit.command("quotas set").argument(&format!("{key}={after}")),
    };
    for (part, name) in &entity {
        command = match name {
            Some(name) => command.flag(&format!("--{}", part.wire()), name),
            None => command.switch(&format!("--{}-default", part.wire()), true),
        };
    }
    let run = async move {
        admin.alter_client_quotas(&entity, &changes, false).await?;
        Ok(Done { message: format!("Set {key} to {after}"), next: "/quotas".to_owned() })
    };
    Ok(Plan { effects, warning: None, command: command.text(), run: run.boxed() })
}
