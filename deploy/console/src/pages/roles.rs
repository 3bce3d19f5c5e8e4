//! Roles and their members.

use maud::html;
use ottla_protocol::error_code::ErrorCode;

use crate::failure::Outcome;
use crate::links;
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{Listing, unlabelled, words};
use crate::ui::{self, Tone};
use crate::visit::Visit;

pub(super) async fn page(visit: &Visit) -> Outcome<Page> {
    let without = |title, hint| Ok(Page::new("Roles", ui::empty(Icon::Group, title, hint, None)));
    let found = match visit.admin().await?.list_roles().await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
            return without("Roles are off", "The brokers have no authorizer.");
        }
        Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) => {
            return without("Roles are not offered", "The broker is too old, or not Ottla.");
        }
        found => found?,
    };
    let roles: Vec<_> = found.roles.iter().collect();
    let mut listing = Listing::new(visit, "name");
    let searched = |index: usize| {
        let (name, role) = roles[index];
        role.members().fold(name.clone(), |text, member| text + " " + &member.to_string())
    };
    let selected = listing.select_named(roles.len(), &searched);
    let rows = html! {
        @for (name, role) in selected.into_iter().map(|index| roles[index]) {
            tr data-key=(name) {
                td.name { (ui::name(name)) }
                td.list {
                    @if role.is_unreadable { (ui::status(Tone::Bad, "Unreadable")) }
                    @for member in role.members() { span { (ui::name(&member.to_string())) } }
                    @for user in &role.deleted_users {
                        span { (ui::name(user)) " " (ui::tag("deleted")) }
                    }
                }
                td.row-actions {
                    a.row-action href=(links::with("/acls", &[("q", &format!("Role:{name}"))])) {
                        "ACLs"
                    }
                }
            }
        }
    };
    let columns = [words("Role").by("name"), words("Members"), unlabelled("Actions")];
    let create = visit.command("roles create analysts alice").text();
    let hint = "A role gives its users and groups the same permissions.";
    let body = html! {
        @if let Some(cause) = found.support.older_broker() { (ui::note(Tone::Bad, &cause)) }
        @if roles.is_empty() {
            (ui::empty(Icon::Group, "No roles yet", hint, Some(&create)))
        } @else {
            (listing.toolbar("Filter roles", html! {}))
            (listing.table("Roles", &columns, rows))
        }
    };
    Ok(Page::new("Roles", body))
}
