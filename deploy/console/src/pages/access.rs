//! Users, ACLs and quotas.

use std::collections::BTreeMap;

use maud::html;
use ottla_client::admin::{ClientQuotaEntity, QuotaPart};
use ottla_common::acl::{AclFilter, PatternType, Permission};
use ottla_protocol::error_code::ErrorCode;

use crate::failure::Outcome;
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{Listing, digits, unlabelled, words};
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{links, text};

pub(super) async fn users(visit: &Visit) -> Outcome<Page> {
    let users: Vec<_> = visit.admin().await?.describe_users(None).await?.into_iter().collect();
    let mut listing = Listing::new(visit, "name");
    let selected = listing.select_named(users.len(), &|index| users[index].0.clone());
    let rows = html! {
        @for (name, credentials) in selected.into_iter().map(|index| &users[index]) {
            @let change = |kind| links::change(kind, &[("user", name)]);
            tr data-key=(name) {
                td.name { (ui::name(name)) }
                td.list { @for mechanism in credentials.keys() { (ui::tag(mechanism.name())) } }
                td.row-actions {
                    a.row-action href=(links::with("/acls", &[("q", &format!("User:{name}"))])) {
                        "ACLs"
                    }
                    (ui::action(visit, "row-action", "Set password", &change("set-user")))
                    (ui::action(visit, "row-action", "Delete", &change("delete-user")))
                }
            }
        }
    };
    let columns = [words("User").by("name"), words("Mechanisms"), unlabelled("Actions")];
    let create = visit.command("users set alice --generate").text();
    let hint = "Users who authenticate with a password show here.";
    let body = html! {
        @if users.is_empty() {
            (ui::empty(Icon::User, "No users yet", hint, Some(&create)))
        } @else {
            (listing.toolbar("Filter users", html! {}))
            (listing.table("Users", &columns, rows))
        }
    };
    let actions = ui::action(visit, "button primary", "Create user", "/change/set-user");
    Ok(Page { actions, ..Page::new("Users", body) })
}

pub(super) async fn acls(visit: &Visit) -> Outcome<Page> {
    let mut acls = match visit.admin().await?.describe_acls(&AclFilter::default()).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
            let hint = "The brokers have no authorizer, so every client may do everything. To try \
                authentication and ACLs:";
            let command = Some("ottla dev --secure --dir secure-data");
            return Ok(Page::new("ACLs", ui::empty(Icon::Shield, "ACLs are off", hint, command)));
        }
        acls => acls?,
    };
    acls.sort_by(|a, b| a.entry.principal.cmp(&b.entry.principal));
    let mut listing = Listing::new(visit, "name");
    let searched = |index: usize| format!("{} {}", acls[index].entry.principal, acls[index]);
    let rows = html! {
        @for acl in listing.select_named(acls.len(), &searched).into_iter().map(|at| &acls[at]) {
            @let (entry, pattern) = (&acl.entry, &acl.pattern);
            @let remove = links::change("remove-acl", &[
                ("principal", &entry.principal),
                ("permission", entry.permission.name()),
                ("operation", entry.operation.name()),
                ("type", pattern.resource_type.name()),
                ("name", &pattern.name),
                ("pattern", pattern.pattern_type.name()),
                ("host", entry.host.as_str()),
            ]);
            tr data-key=(remove) {
                td.name { (ui::name(&entry.principal)) }
                td {
                    @if entry.permission == Permission::Allow { (ui::status(Tone::Good, "Allow")) }
                    @else { (ui::status(Tone::Bad, "Deny")) }
                }
                td { (entry.operation.name()) }
                td { (pattern.resource_type.name()) }
                td.data {
                    (ui::name(&pattern.name))
                    @if pattern.pattern_type == PatternType::Prefixed { " " (ui::tag("prefix")) }
                }
                td.data { (ui::name(entry.host.as_str())) }
                td.row-actions { (ui::action(visit, "row-action", "Remove", &remove)) }
            }
        }
    };
    let columns = [
        words("Principal").by("name"),
        words("Permission"),
        words("Operation"),
        words("Resource"),
        words("Name"),
        words("Host"),
        unlabelled("Actions"),
    ];
    let add = visit.command("acls add alice --producer --topic greetings").text();
    let body = html! {
        @if acls.is_empty() {
            (ui::empty(Icon::Shield, "No ACLs yet", "An ACL says who may do what.", Some(&add)))
        } @else {
            (listing.toolbar("Filter ACLs", html! {}))
            (listing.table("ACLs", &columns, rows))
        }
    };
    let actions = ui::action(visit, "button primary", "Add ACL", "/change/add-acl");
    Ok(Page { actions, ..Page::new("ACLs", body) })
}

/// Each part as the name of its field in forms, a word for people, and its name. `<default>` stands
/// for the default entity, as in Kafka's tools.
fn parts(entity: &ClientQuotaEntity) -> Vec<(&'static str, &'static str, &str)> {
    let mut parts = Vec::new();
    for (part, name) in entity {
        let word = match part {
            QuotaPart::User => "User",
            QuotaPart::ClientId => "Client",
            QuotaPart::Ip => "Address",
        };
        parts.push((part.wire(), word, name.as_deref().unwrap_or("<default>")));
    }
    parts
}

pub(super) async fn quotas(visit: &Visit) -> Outcome<Page> {
    let mut found = visit.admin().await?.describe_client_quotas(&BTreeMap::new(), false).await?;
    found.sort_by(|a, b| a.entity.cmp(&b.entity));
    let mut quotas = Vec::new();
    for of_entity in &found {
        for (key, value) in &of_entity.values {
            quotas.push((parts(&of_entity.entity), key.as_str(), *value));
        }
    }
    let mut listing = Listing::new(visit, "name");
    let searched = |index: usize| {
        let names: Vec<&str> = quotas[index].0.iter().map(|(.., name)| *name).collect();
        format!("{} {}", names.join(" "), quotas[index].1)
    };
    let rows = html! {
        @for index in listing.select_named(quotas.len(), &searched) {
            @let (parts, key, value) = &quotas[index];
            @let fields =
                parts.iter().map(|(field, _, name)| (*field, *name)).chain([("key", *key)]);
            @let edit = links::change("set-quota", &fields.collect::<Vec<_>>());
            tr data-key=(edit) {
                td.list {
                    @for (_, word, name) in parts {
                        span { span.faint { (word) " " } span.name { (ui::name(name)) } }
                    }
                }
                td.data { (ui::name(key)) }
                td.num {
                    @if key.ends_with("byte_rate") { (text::byte_rate(*value)) }
                    @else if key.ends_with("percentage") { (value) " %" }
                    @else { (value) "/s" }
                }
                td.row-actions { (ui::action(visit, "row-action", "Edit", &edit)) }
            }
        }
    };
    let columns = [words("For").by("name"), words("Quota"), digits("Limit"), unlabelled("Actions")];
    let set = visit.command("quotas set --user alice producer_byte_rate=1000000").text();
    let body = html! {
        @if quotas.is_empty() {
            (ui::empty(Icon::Gauge, "No quotas", "No client is limited.", Some(&set)))
        } @else {
            (listing.toolbar("Filter quotas", html! {}))
            (listing.table("Quotas", &columns, rows))
        }
    };
    let actions = ui::action(visit, "button primary", "Set quota", "/change/set-quota");
    Ok(Page { actions, ..Page::new("Quotas", body) })
}
