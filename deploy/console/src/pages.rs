//! The pages, one file for each section, and the table of their URLs. None changes anything.

mod access;
mod brokers;
mod bucket;
mod configs;
mod connectors;
mod coordinators;
mod goto;
mod group;
mod groups;
mod mirrors;
mod moves;
mod overview;
mod record;
mod roles;
mod schemas;
mod topic;
mod topics;
mod transactions;
mod why;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use ottla_operations::why::Subject;

use crate::failure::{Failure, Outcome};
use crate::links::name_in;
use crate::ui::frame::Page;
use crate::visit::Visit;
pub(crate) use connectors::worker as connect_worker;
pub(crate) use goto::results as goto_results;
pub(crate) use record::{download, find as find_record};

pub(crate) fn render<'a>(visit: &'a Visit, path: &[&'a str]) -> BoxFuture<'a, Outcome<Page>> {
    let ready = |page: Outcome<Page>| std::future::ready(page).boxed();
    match *path {
        [] => ready(overview::page(visit)),
        ["topics"] => ready(topics::page(visit)),
        ["topics", name] => topic::page(visit, name_in(name), "").boxed(),
        ["topics", name, tab] => topic::page(visit, name_in(name), tab).boxed(),
        ["topics", name, partition, offset] => {
            record::page(visit, name_in(name), partition, offset).boxed()
        }
        ["deleted-topics"] => topics::deleted(visit).boxed(),
        ["groups"] => ready(groups::page(visit)),
        ["groups", id] => group::page(visit, name_in(id), "").boxed(),
        ["groups", id, tab] => group::page(visit, name_in(id), tab).boxed(),
        ["brokers"] => ready(brokers::list(visit)),
        ["brokers", id] => brokers::one(visit, id, "").boxed(),
        ["brokers", id, tab] => brokers::one(visit, id, tab).boxed(),
        ["transactions"] => transactions::list(visit).boxed(),
        ["transactions", id] => transactions::one(visit, name_in(id)).boxed(),
        ["mirrors"] => ready(mirrors::page(visit)),
        ["connectors"] => ready(connectors::list(visit)),
        ["connectors", name] => connectors::one(visit, name_in(name)).boxed(),
        ["schemas"] => schemas::list(visit).boxed(),
        ["schemas", subject] => schemas::one(visit, name_in(subject)).boxed(),
        ["users"] => access::users(visit).boxed(),
        ["roles"] => roles::page(visit).boxed(),
        ["acls"] => access::acls(visit).boxed(),
        ["quotas"] => access::quotas(visit).boxed(),
        ["coordinators"] => coordinators::members(visit).boxed(),
        ["coordinators", "tree"] => coordinators::tree(visit).boxed(),
        ["why", "cluster"] => why::page(visit, Subject::Cluster).boxed(),
        ["why", "group", id] => why::page(visit, Subject::Group(name_in(id).into())).boxed(),
        ["why", "topic", id] => why::page(visit, Subject::Topic(name_in(id).into())).boxed(),
        ["why", "client", id] => why::page(visit, Subject::Client(name_in(id).into())).boxed(),
        ["goto"] => ready(Ok(goto::page(visit))),
        _ => ready(Err(no_page())),
    }
}

fn no_page() -> Failure {
    Failure::not_found("the console has no such page")
}

/// The tabs of a page, each a label and the last part of its path. Fails if `current` is none.
fn tabs(base: &str, tabs: &[(&str, &str)], current: &str) -> Outcome<maud::Html> {
    let index = tabs.iter().position(|(_, name)| *name == current).ok_or_else(no_page)?;
    let url = |name: &str| if name.is_empty() { base.to_owned() } else { format!("{base}/{name}") };
    let tabs: Vec<(&str, String)> = tabs.iter().map(|(label, name)| (*label, url(name))).collect();
    Ok(crate::ui::tabs("tabs", "Views", &tabs, index))
}

/// Fails until there is a snapshot, so that no list claims to be empty before.
fn check_snapshot(visit: &Visit) -> Outcome<()> {
    match visit.snapshot().at_ms {
        0 => Err(Failure::unavailable("the cluster has not answered yet")),
        _ => Ok(()),
    }
}
