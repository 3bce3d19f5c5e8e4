//! The configs of a topic, a group or a broker.

use maud::{Html, html};
use ottla_client::admin::{ConfigEntry, ConfigResource, ConfigResourceType, ConfigSource};
use ottla_operations::configs;

use crate::failure::Outcome;
use crate::ui::listing::{Listing, unlabelled, words};
use crate::visit::Visit;
use crate::{links, text, ui};

fn source(entry: &ConfigEntry) -> &'static str {
    match entry.source {
        ConfigSource::DynamicTopic => "Topic",
        ConfigSource::Group => "Group",
        ConfigSource::DynamicBroker => "This broker",
        ConfigSource::DynamicDefaultBroker => "All brokers",
        ConfigSource::StaticBroker => "Broker’s file",
        ConfigSource::Default => "Default",
        _ => "Other",
    }
}

/// What a number of milliseconds or bytes means.
fn meaning(entry: &ConfigEntry) -> Option<String> {
    let number: i64 = entry.value.as_deref()?.parse().ok()?;
    let (is_time, is_size) = (entry.name.ends_with(".ms"), entry.name.ends_with(".bytes"));
    match number {
        i64::MAX if is_time || is_size => Some("no limit".to_owned()),
        -1 if entry.name.ends_with("retention.ms") || entry.name.ends_with("retention.bytes") => {
            Some("no limit".to_owned())
        }
        1_000.. if is_time => Some(text::duration(number)),
        1_000.. if is_size => Some(text::size(number as f64)),
        _ => None,
    }
}

pub(super) async fn table(visit: &Visit, resource: ConfigResource) -> Outcome<Html> {
    // A refresh is only for the figures above.
    if visit.is_refresh() {
        return Ok(Html::default());
    }
    let kind = match resource.kind {
        ConfigResourceType::Topic => "topic",
        ConfigResourceType::Group => "group",
        _ => "broker",
    };
    let name = resource.name.clone();
    let mut entries = configs::describe(&visit.admin().await?, resource).await?;
    entries.sort_by_cached_key(|entry| (entry.source == ConfigSource::Default, entry.name.clone()));
    let mut listing = Listing::new(visit, "name");
    let selected = listing.select_named(entries.len(), &|index| entries[index].name.clone());
    let rows = html! {
        @for entry in selected.into_iter().map(|index| &entries[index]) {
            tr {
                td.data { (ui::name(&entry.name)) }
                td.data {
                    @match &entry.value {
                        _ if entry.is_sensitive => i.faint { "hidden" },
                        Some(value) => (ui::name(value)),
                        None => (ui::unknown()),
                    }
                    @if let Some(meaning) = meaning(entry) { small.meaning { (meaning) } }
                }
                td {
                    @if entry.source == ConfigSource::Default { span.faint { (source(entry)) } }
                    @else { span.tag.accent { (source(entry)) } }
                }
                td.row-actions {
                    @if !entry.read_only && !entry.is_sensitive {
                        @let url =
                            links::change("set-config", &[(kind, &name), ("key", &entry.name)]);
                        (ui::action(visit, "row-action", "Edit", &url))
                    }
                }
            }
        }
    };
    let columns = [words("Key"), words("Value"), words("Set by"), unlabelled("Actions")];
    Ok(html! {
        (listing.toolbar("Filter configs", html! {})) (listing.table("Configs", &columns, rows))
    })
}
