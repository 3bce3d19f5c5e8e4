//! Finds pages, topics, groups and brokers by a part of their names.

use maud::{Html, html};

use crate::links;
use crate::ui;
use crate::ui::frame::{Page, sections};
use crate::ui::icons::Icon;
use crate::ui::listing::Listing;
use crate::visit::Visit;

const OF_EACH_KIND_MAX: usize = 7;

pub(crate) fn results(visit: &Visit) -> Html {
    let (snapshot, filter) = (visit.snapshot(), Listing::new(visit, "name").filter());
    let typed = visit.parameter("q").trim();
    let mut found = Vec::new();
    let mut add = |icon: Icon,
                   kind: &'static str,
                   names: &mut dyn Iterator<Item = &str>,
                   url: fn(&str) -> String| {
        let matching = names.filter(|name| filter.matches(name)).take(OF_EACH_KIND_MAX);
        found.extend(matching.map(|name| (icon, kind, name.to_owned(), url(name))));
    };
    // An exact name comes first, however many others contain it.
    let topics = snapshot.topics.iter().filter(|it| !typed.is_empty() || !it.is_internal());
    let topics = snapshot.topic(typed).into_iter().chain(topics.filter(|it| it.name() != typed));
    add(Icon::Topic, "Topic", &mut topics.map(|it| it.name()), links::topic);
    let groups = snapshot.groups.iter().filter(|it| *it.id != *typed);
    let groups = snapshot.group(typed).into_iter().chain(groups);
    add(Icon::Group, "Group", &mut groups.map(|it| &*it.id), links::group);
    if let Some(Ok(rows)) = snapshot.connect.as_deref() {
        let mut names = rows.iter().map(|row| row.connector.name.as_str());
        add(Icon::Connector, "Connector", &mut names, links::connector);
    }
    for section in sections(visit).filter(|section| filter.matches(section.label)) {
        found.push((section.icon, "Page", section.label.to_owned(), section.href.to_owned()));
    }
    for broker in snapshot.brokers.iter().filter(|_| !typed.is_empty()) {
        let name = format!("Broker {}", broker.id);
        if filter.matches(&name) {
            found.push((Icon::Broker, "Broker", name, links::broker(broker.id)));
        }
    }
    html! {
        div.found {
            @for (icon, kind, name, url) in &found {
                a href=(url) { (icon) span { (ui::name(name)) } small { (kind) } }
            }
            @if found.is_empty() { p.faint { "Nothing has such a name." } }
        }
    }
}

/// For browsers without the script, which shows the results in a dialog.
pub(super) fn page(visit: &Visit) -> Page {
    let body = html! { (Listing::new(visit, "name").toolbar("Go to", html! {})) (results(visit)) };
    Page::new("Go to", body)
}
