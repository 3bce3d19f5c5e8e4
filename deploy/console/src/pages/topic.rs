//! A topic: its records, partitions, writers and readers, and configs.

mod records;

use maud::{Html, html};
use ottla_client::admin::ConfigResource;
use ottla_client::cluster::PartitionMetadata;
use ottla_common::clock::wall_time_ms;
use ottla_operations::topic_clients::{TopicClient, topic_clients};
use ottla_operations::why::Subject;

use crate::failure::Outcome;
use crate::history::{EventKind, Metric};
use crate::snapshot::TopicRow;
use crate::text::{self, count_of};
use crate::ui::frame::Page;
use crate::ui::listing::{Listing, digits, table, unlabelled, words};
use crate::ui::plot::{Plotter, range_picker};
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{limits, links};

const TABS: [(&str, &str); 4] = [
    ("Records", ""),
    ("Partitions", "partitions"),
    ("Writers and readers", "clients"),
    ("Configs", "configs"),
];

pub(super) async fn page(visit: &Visit, name: &str, tab: &str) -> Outcome<Page> {
    let topic = visit.topic(name)?;
    let tabs = super::tabs(&links::topic(name), &TABS, tab)?;
    let content = match tab {
        "partitions" => partitions(visit, topic),
        "clients" => clients(visit, topic).await,
        "configs" => ui::part(super::configs::table(visit, ConfigResource::topic(name)).await),
        _ => records::tab(visit, topic).await,
    };
    let subject = Subject::Topic(name.to_owned());
    let replicas = format!("× {}", count_of(topic.replication_factor(), "replica"));
    let bytes_in = topic.flow.bytes_in.map(text::byte_rate).unwrap_or_default();
    let bucket = &visit.snapshot().bucket;
    let is_tiered = bucket.topics.get(name).is_some_and(|tiers| tiers.is_tiered);
    let remote = bucket.remote_bytes(name, topic.logs.len()).and_then(|it| i64::try_from(it).ok());
    // Compaction and transaction markers leave offsets without records.
    let bound = match (topic.offline, topic.offsets) {
        (0, 0) => "",
        (0, _) => "or fewer",
        _ => "or fewer online",
    };
    let body = html! {
        (super::overview::problems_of(visit, &subject))
        dl #figures .figures data-live {
            (ui::figure("Partitions", html! { (text::count(topic.logs.len() as i64)) }, &replicas))
            (ui::figure("Records", html! { (text::count(topic.offsets)) }, bound))
            (ui::figure("Size", ui::size(topic.size_bytes), if is_tiered { "on disk" } else { "" }))
            @if is_tiered { (ui::figure("In the bucket", ui::size(remote), "")) }
            (ui::figure("Records in", ui::amount(topic.flow.records_in, text::rate), &bytes_in))
            (ui::figure("Groups", html! { (text::count(topic.groups.len() as i64)) }, ""))
        }
        (tabs)
        (content)
    };
    let change = |kind| links::change(kind, &[("topic", name)]);
    let actions = html! {
        (ui::why_button(&subject))
        @if !topic.is_guarded() {
            (ui::action(visit, "button", "Delete", &change("delete-topic")))
            (ui::action(visit, "button", "Empty", &change("empty-topic")))
            (ui::action(visit, "button primary", "Produce", &change("produce")))
        }
    };
    let is_still = matches!(tab, "" | "configs");
    Ok(Page { badges: super::topics::health(topic), actions, is_still, ..Page::new(name, body) })
}

pub(super) fn replicas(partition: &PartitionMetadata) -> Html {
    html! {
        @for id in &partition.replicas {
            @let is_behind = !partition.in_sync_replicas.contains(id);
            @let is_leader = partition.leader == Some(*id);
            a.replica.leader[is_leader].behind[is_behind] href=(links::broker(id.0)) {
                (id.0)
                @if is_leader { small { " leader" } } @else if is_behind { small { " behind" } }
            }
        }
    }
}

pub(super) fn partition_state(partition: &PartitionMetadata) -> Html {
    match partition.leader {
        None => ui::status(Tone::Bad, "Offline"),
        _ if partition.in_sync_replicas.len() < partition.replicas.len() => {
            ui::status(Tone::Warning, "Under-replicated")
        }
        _ => ui::status(Tone::Good, "In sync"),
    }
}

fn plots(visit: &Visit, name: &str) -> Html {
    let plotter = Plotter::new(visit).marking(EventKind::Election, Some(name));
    let line = |label, metric| plotter.line(label, metric, name);
    html! {
        div.plots {
            (plotter.plot("Records", text::rate, &[line("In", Metric::TopicRecordsIn)]))
            @if visit.snapshot().has_traffic {
                @let lines = [line("In", Metric::TopicBytesIn), line("Out", Metric::TopicBytesOut)];
                (plotter.plot("Throughput", text::byte_rate, &lines))
            }
        }
    }
}

fn partitions(visit: &Visit, topic: &TopicRow) -> Html {
    let (name, all) = (topic.name(), &topic.metadata.partitions);
    let mut listing = Listing::new(visit, "name");
    let sort = listing.sort;
    let selected = listing.select(all.len(), &|index| {
        Some(match sort {
            "offsets" => topic.logs[index].offsets().unwrap_or(0),
            "size" => topic.logs[index].size_bytes.unwrap_or(0),
            "health" => all[index].in_sync_replicas.len() as i64,
            _ => 0,
        })
    });
    let largest = topic.logs.iter().filter_map(|log| log.size_bytes).max().unwrap_or(0).max(1);
    let rows = html! {
        @for (partition, log) in selected
            .into_iter().map(|index| (&all[index], topic.logs[index])) {
            @let number = partition.partition.to_string();
            tr data-key=(number) {
                td {
                    (ui::link(
                        &links::with(&links::topic(name), &[("partition", &number)]),
                        &number,
                    ))
                }
                td { (partition_state(partition)) }
                td { (replicas(partition)) }
                td.num { (ui::number(log.start)) }
                td.num { (ui::number(log.end)) }
                td.num { (ui::number(log.offsets())) }
                td.num { (ui::size(log.size_bytes)) }
                td.trend {
                    (ui::meter(log.size_bytes.unwrap_or(0) as f64 / largest as f64, Tone::Neutral))
                }
            }
        }
    };
    let columns = [
        words("Partition").by("name"),
        words("State").by("health"),
        words("Replicas"),
        digits("First offset"),
        digits("End offset"),
        digits("Records (at most)").by("offsets"),
        digits("Size").by("size"),
        unlabelled("Share"),
    ];
    let change = |kind| links::change(kind, &[("topic", name)]);
    let is_displaced = |it: &PartitionMetadata| it.leader != it.replicas.first().copied();
    html! {
        div.toolbar {
            (range_picker(visit))
            span.spacer {}
            @if all.iter().any(is_displaced) {
                (ui::action(visit, "button", "Elect preferred leaders", &change("elect-leaders")))
            }
            @if !topic.is_guarded() {
                (ui::action(visit, "button", "Add partitions", &change("add-partitions")))
            }
        }
        (plots(visit, name))
        (listing.table("Partitions", &columns, rows))
    }
}

async fn clients(visit: &Visit, topic: &TopicRow) -> Html {
    let found: Outcome<_> = match visit.admin().await {
        Ok(admin) => topic_clients(&admin, topic.name()).await.map_err(Into::into),
        Err(failure) => Err(failure),
    };
    let unreported = "Only Ottla’s brokers report which clients write and read, and only to users \
        who may describe the cluster.";
    html! {
        (groups(visit, topic))
        @match found {
            Ok(Some(clients)) => {
                @for id in &clients.silent_brokers {
                    (ui::note(Tone::Warning, &format!("Broker {id} did not report its clients.")))
                }
                (client_table("Writers", &clients.writers))
                (client_table("Readers", &clients.readers))
            }
            Ok(None) => (ui::note(Tone::Neutral, unreported)),
            Err(failure) => (ui::note(Tone::Warning, &failure.message)),
        }
    }
}

fn groups(visit: &Visit, topic: &TopicRow) -> Html {
    let group = |index: usize| &visit.snapshot().groups[topic.groups[index]];
    let lag = |index: usize| {
        let positions = group(index).positions.iter();
        let own = positions.filter(|at| *at.partition.topic == *topic.name());
        own.filter_map(|at| at.lag).reduce(i64::saturating_add)
    };
    let mut listing = Listing::new(visit, "-lag");
    let is_by_lag = listing.sort == "lag";
    let key = |index| Some(if is_by_lag { lag(index).unwrap_or(0) } else { 0 });
    let rows = html! {
        @for index in listing.select(topic.groups.len(), &key) {
            @let group = group(index);
            tr data-key=(group.id) {
                td { (ui::link(&links::group(&group.id), &group.id)) }
                td { (super::groups::state(group)) }
                td.num { (ui::number(group.members.map(|count| count as i64))) }
                td.num { (ui::number(lag(index))) }
            }
        }
    };
    let columns = [
        words("Group").by("name"),
        words("State"),
        digits("Members"),
        digits("Lag here").by("lag"),
    ];
    let body = match topic.groups.is_empty() {
        true => ui::note(Tone::Neutral, "No group has committed an offset of this topic."),
        false => listing.table("Groups", &columns, rows),
    };
    ui::section("Groups", html! {}, body)
}

fn client_table(title: &str, clients: &[TopicClient]) -> Html {
    let rows = html! {
        @for client in clients.iter().take(limits::PAGE_ROWS) {
            @let why = links::why(&Subject::Client(client.client_id.clone()));
            tr data-key={ (client.client_id) " " (client.principal) " " (client.host) } {
                td { (ui::link(&why, &client.client_id)) }
                td { (ui::name(&client.principal)) }
                td.data { (ui::name(&client.host)) }
                td.num { (client.partitions.len()) }
                td.num { (ui::amount(Some(client.bytes_per_second as f64), text::byte_rate)) }
                td.num {
                    (text::duration((wall_time_ms() - client.last_seen_ms).max(1_000))) " ago"
                }
            }
        }
        @if clients.is_empty() { tr { td.faint colspan="6" { "None in the last 15 minutes." } } }
    };
    let columns = [
        words("Client"),
        words("Principal"),
        words("Host"),
        digits("Partitions"),
        digits("Rate"),
        digits("Last seen"),
    ];
    let aside = html! {
        @if clients.len() > limits::PAGE_ROWS {
            span.faint { "The " (limits::PAGE_ROWS) " busiest of " (clients.len()) }
        }
    };
    ui::section(title, aside, table(title, &columns, rows))
}
