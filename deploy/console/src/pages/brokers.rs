//! The brokers and their disks.

use maud::{Html, html};
use ottla_client::admin::ConfigResource;
use ottla_common::types::BrokerId;
use ottla_operations::why::Subject;

use super::topic::{partition_state, replicas};
use crate::failure::Outcome;
use crate::history::{Metric, cluster_or_broker};
use crate::problems::DISK_NEARLY_FULL;
use crate::snapshot::BrokerRow;
use crate::ui::frame::Page;
use crate::ui::listing::{Listing, digits, table, unlabelled, words};
use crate::ui::plot::{Plotter, range_picker};
use crate::ui::{self, Tone};
use crate::visit::Visit;
use crate::{links, text};

const TABS: [(&str, &str); 2] = [("Replicas", ""), ("Configs", "configs")];

fn state(broker: &BrokerRow) -> Html {
    html! {
        @if broker.address.is_some() { (ui::status(Tone::Good, "Up")) }
        @else { (ui::status(Tone::Bad, "Down")) }
    }
}

fn used(share: Option<f64>) -> Html {
    let Some(share) = share else { return ui::unknown() };
    let tone = if share >= DISK_NEARLY_FULL { Tone::Warning } else { Tone::Neutral };
    html! { span.gauge { (ui::meter(share, tone)) (format!("{:.0} %", share * 100.0)) } }
}

pub(super) fn list(visit: &Visit) -> Outcome<Page> {
    super::check_snapshot(visit)?;
    let snapshot = visit.snapshot();
    let plotter = Plotter::for_sparklines(visit);
    let rows = html! {
        @for broker in &snapshot.brokers {
            tr data-key=(broker.id) {
                td {
                    (ui::link(&links::broker(broker.id), &format!("Broker {}", broker.id)))
                    // Kafka names a random broker, since clients cannot reach its controllers.
                    @if broker.is_controller && snapshot.has_traffic { " " (ui::tag("controller")) }
                }
                td { (state(broker)) }
                td.data { (broker.address.as_deref().map_or_else(ui::unknown, ui::name)) }
                td { (broker.rack.as_deref().map_or_else(ui::unknown, ui::name)) }
                td.num { (ui::number(Some(broker.leaders as i64))) }
                td.num { (ui::number(Some(broker.replicas as i64))) }
                td.num { (ui::size(broker.log_bytes())) }
                @if snapshot.has_traffic {
                    td.num { (ui::amount(broker.flow.bytes_out, text::byte_rate)) }
                    td.num { (ui::amount(broker.flow.bytes_in, text::byte_rate)) }
                    td.trend {
                        (plotter.sparkline(Metric::BytesIn, &cluster_or_broker(Some(broker.id))))
                    }
                }
            }
        }
    };
    let mut columns = vec![
        words("Broker"),
        words("State"),
        words("Address"),
        words("Rack"),
        digits("Leaders"),
        digits("Replicas"),
        digits("Logs"),
    ];
    if snapshot.has_traffic {
        columns.extend([digits("Out"), digits("In"), unlabelled("Trend")]);
    }
    let body = html! {
        (table("Brokers", &columns, rows))
        (super::moves::section(snapshot.moves.as_ref()))
        (disks(&snapshot.brokers))
        (super::bucket::section(&snapshot.bucket))
    };
    Ok(Page { actions: ui::why_button(&Subject::Cluster), ..Page::new("Brokers", body) })
}

fn disks(brokers: &[BrokerRow]) -> Html {
    let rows = html! {
        @for broker in brokers {
            @for disk in &broker.disks {
                tr {
                    td { "Broker " (broker.id) }
                    td.data { (ui::name(&disk.path)) }
                    td {
                        @if disk.is_offline { (ui::status(Tone::Bad, "Offline")) }
                        @else if disk.used_share() >= Some(DISK_NEARLY_FULL) {
                            (ui::status(Tone::Warning, "Nearly full"))
                        }
                        @else if disk.is_cordoned { (ui::status(Tone::Neutral, "Cordoned")) }
                        @else { (ui::status(Tone::Good, "Online")) }
                    }
                    td.num { (ui::number(Some(disk.replicas as i64))) }
                    td.num { (ui::size(Some(disk.log_bytes))) }
                    td.num { (ui::size(Some(disk.free_bytes).filter(|bytes| *bytes >= 0))) }
                    td { (used(disk.used_share())) }
                }
            }
        }
    };
    let columns = [
        words("Broker"),
        words("Directory"),
        words("State"),
        digits("Replicas"),
        digits("Logs"),
        digits("Free"),
        words("Used"),
    ];
    let unknown = "Disks are shown for running brokers, to users who may describe the cluster.";
    let body = match brokers.iter().all(|broker| broker.disks.is_empty()) {
        true => ui::note(Tone::Neutral, unknown),
        false => table("Disks", &columns, rows),
    };
    ui::section("Disks", html! {}, body)
}

pub(super) async fn one(visit: &Visit, id: &str, tab: &str) -> Outcome<Page> {
    let broker = id.parse().ok().and_then(|id| visit.snapshot().broker(id));
    let broker = broker.ok_or_else(|| visit.missing("broker", id))?;
    let tabs = super::tabs(&links::broker(broker.id), &TABS, tab)?;
    let content = match tab {
        "configs" if broker.address.is_none() => {
            ui::note(Tone::Warning, "Only a running broker can show its configs.")
        }
        "configs" => {
            let resource = ConfigResource::broker(BrokerId(broker.id));
            ui::part(super::configs::table(visit, resource).await)
        }
        _ => html! {
            @if visit.snapshot().has_traffic { (plots(visit, broker)) }
            (disks(std::slice::from_ref(broker)))
            (ui::section("Replicas", html! {}, replica_table(visit, broker)))
        },
    };
    let share = broker.fullest_disk().map(|share| format!("disk {:.0} % full", share * 100.0));
    let body = html! {
        dl #figures .figures data-live {
            (ui::figure("Leaders", ui::number(Some(broker.leaders as i64)), ""))
            (ui::figure("Replicas", ui::number(Some(broker.replicas as i64)), ""))
            (ui::figure("Logs", ui::size(broker.log_bytes()), &share.unwrap_or_default()))
            (ui::figure("In", ui::amount(broker.flow.bytes_in, text::byte_rate), ""))
            (ui::figure("Out", ui::amount(broker.flow.bytes_out, text::byte_rate), ""))
        }
        (tabs)
        (content)
    };
    let badges = html! { (state(broker)) @if let Some(at) = &broker.address { (ui::tag(at)) } };
    let has_plots = tab.is_empty() && visit.snapshot().has_traffic;
    let actions = html! { @if has_plots { (range_picker(visit)) } };
    let page = Page::new(&format!("Broker {}", broker.id), body);
    Ok(Page { badges, actions, is_still: !tab.is_empty(), ..page })
}

fn plots(visit: &Visit, broker: &BrokerRow) -> Html {
    let (plotter, name) = (Plotter::new(visit), cluster_or_broker(Some(broker.id)));
    let line = |label, metric| plotter.line(label, metric, &name);
    let bytes = [line("In", Metric::BytesIn), line("Out", Metric::BytesOut)];
    html! {
        div.plots {
            (plotter.plot("Records", text::rate, &[line("In", Metric::RecordsIn)]))
            (plotter.plot("Throughput", text::byte_rate, &bytes))
        }
    }
}

fn replica_table(visit: &Visit, broker: &BrokerRow) -> Html {
    let mut held = Vec::new();
    for topic in &visit.snapshot().topics {
        for (partition, log) in topic.metadata.partitions.iter().zip(&topic.logs) {
            if partition.replicas.contains(&BrokerId(broker.id)) {
                held.push((topic, partition, log.size_bytes));
            }
        }
    }
    let mut listing = Listing::new(visit, "-size");
    let is_by_size = listing.sort == "size";
    let key = |index: usize| Some(if is_by_size { held[index].2.unwrap_or(0) } else { 0 });
    let rows = html! {
        @for (topic, partition, size) in listing.select(held.len(), &key)
            .into_iter().map(|at| held[at]) {
            tr data-key={ (topic.name()) "-" (partition.partition) } {
                td {
                    (ui::link(&format!("{}/partitions", links::topic(topic.name())), topic.name()))
                }
                td.num { (partition.partition) }
                td { (partition_state(partition)) }
                td { (replicas(partition)) }
                td.num { (ui::size(size)) }
            }
        }
    };
    let columns = [
        words("Topic").by("name"),
        digits("Partition"),
        words("State"),
        words("Replicas"),
        digits("Size").by("size"),
    ];
    match held.is_empty() {
        true => ui::note(Tone::Neutral, "The broker holds no replicas."),
        false => listing.table("Replicas", &columns, rows),
    }
}
