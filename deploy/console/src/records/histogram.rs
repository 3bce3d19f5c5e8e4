//! A topic's offsets over time, as bars that select their range. The brokers' time indexes give the
//! counts, so no record is read.

use futures_util::future::join_all;
use maud::{Html, html};
use ottla_client::cluster::{Cluster, Isolation, LATEST_TIMESTAMP};
use ottla_common::clock::wall_time_ms;
use ottla_common::types::TopicPartition;

use super::query;
use crate::failure::Outcome;
use crate::snapshot::TopicRow;
use crate::text::{count_of, duration, utc};
use crate::visit::Visit;
use crate::{links, ui};

/// Each bar takes a lookup in each partition.
const BARS_MAX: i64 = 72;
const PARTITIONS_MAX: usize = 32;
const STEPS_S: [i64; 18] = [
    1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1_800, 3_600, 10_800, 21_600, 43_200, 86_400, 604_800,
    2_592_000,
];

pub(crate) fn is_offered(topic: &TopicRow) -> bool {
    topic.offsets > 0 && topic.offline == 0 && topic.logs.len() <= PARTITIONS_MAX
}

/// The starts of the bars, at round times, and their length.
fn bars(first_ms: i64, now_ms: i64) -> (Vec<i64>, i64) {
    let first_ms = first_ms.clamp(0, now_ms);
    let fits = |step_ms: &i64| now_ms / step_ms - first_ms / step_ms < BARS_MAX;
    let step_ms = STEPS_S.map(|step| step * 1_000).into_iter().find(fits).unwrap_or(31_536_000_000);
    ((first_ms / step_ms..=now_ms / step_ms).map(|bar| bar * step_ms).collect(), step_ms)
}

/// The offset and the time of each partition's first record from `timestamp` on.
async fn look_up(
    cluster: &Cluster,
    topic: &TopicRow,
    timestamp: i64,
) -> Outcome<Vec<Option<[i64; 2]>>> {
    let partitions = 0..topic.metadata.partitions_count();
    let wanted: Vec<_> =
        partitions.map(|it| (TopicPartition::new(topic.name(), it), timestamp)).collect();
    let mut found = vec![None; wanted.len()];
    for (name, listed) in cluster.list_offsets(&wanted, Isolation::ReadUncommitted).await {
        let listed = listed?;
        found[name.partition as usize] = listed.offset.map(|offset| [offset, listed.timestamp_ms]);
    }
    Ok(found)
}

pub(crate) async fn render(visit: &Visit, name: &str) -> Outcome<Html> {
    let (topic, admin) = (visit.topic(name)?, visit.admin().await?);
    if !is_offered(topic) {
        return Ok(Html::default());
    }
    let (cluster, now_ms) = (admin.cluster(), wall_time_ms());
    cluster.refresh(&[name]).await?;
    let first = look_up(cluster, topic, 0).await?.into_iter().flatten().map(|[_, at]| at).min();
    let (starts, step_ms) = bars(first.unwrap_or(now_ms), now_ms);
    let mut asked = Vec::new();
    for at_ms in starts.iter().copied().chain([LATEST_TIMESTAMP]) {
        asked.push(look_up(cluster, topic, at_ms));
    }
    let edges = join_all(asked).await.into_iter().collect::<Outcome<Vec<_>>>()?;
    let chosen = visit.parameter("partition").parse::<usize>().ok();
    let partitions = (0..topic.logs.len()).filter(|it| chosen.is_none_or(|chosen| chosen == *it));
    let offset =
        |edge: usize, at: usize| edges[edge][at].or(edges[starts.len()][at]).map_or(0, |it| it[0]);
    let total = |edge: usize| partitions.clone().map(|at| offset(edge, at)).sum::<i64>();
    let counts: Vec<i64> =
        (0..starts.len()).map(|bar| (total(bar + 1) - total(bar)).max(0)).collect();
    let top = counts.iter().copied().max().unwrap_or(0).max(1);
    let typed = visit.parameter("q");
    let others =
        typed.split(' ').filter(|it| !it.starts_with("since:") && !it.starts_with("until:"));
    let others = others.collect::<Vec<_>>().join(" ");
    let time = |at_ms| utc(at_ms).unwrap_or_default().replace(".000Z", "Z");
    let order = if visit.parameter("order") == "oldest" { "oldest" } else { "" };
    // A few bars stay narrow, at the right end.
    let places = starts.len().max(BARS_MAX as usize / 2);
    Ok(html! {
        svg viewBox={ "0 0 " (places * 10) " 100" } preserveAspectRatio="none" {
            @for (bar, (start, count)) in starts.iter().zip(&counts).enumerate() {
                @let range = format!("since:{} until:{}", time(*start), time(start + step_ms));
                @let q = format!("{others} {range}");
                @let url =
                    query::url(visit, &links::topic(name), &[("q", q.trim()), ("order", order)]);
                @let x = (places - starts.len() + bar) * 10;
                @let height = if *count == 0 { 0 } else { (count * 100 / top).max(4) };
                a.chosen[typed.contains(&range)] href=(url) tabindex="-1" {
                    title { (count_of(*count as usize, "offset")) }
                    rect.place x=(x) width="10" height="100" {}
                    rect x=(x + 1) y=(100 - height) width="8" height=(height) {}
                }
            }
        }
        p {
            (ui::time(starts[0] - (places - starts.len()) as i64 * step_ms, "clock"))
            span { "Records per " (duration(step_ms)) ", at most. Click a bar to see them." }
            (ui::time(now_ms, "clock"))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_few_and_cover_the_range() {
        let now_ms = 1_800_000_000_123;
        for first_ms in [-1, 0, now_ms - 604_800_000, now_ms - 100_000, now_ms, i64::MAX] {
            let (starts, step_ms) = bars(first_ms, now_ms);
            assert!((1..=BARS_MAX as usize).contains(&starts.len()), "{first_ms}");
            assert!(starts[0] <= first_ms.max(0) && starts[starts.len() - 1] + step_ms > now_ms);
        }
    }
}
