//! Compares replicas that differ again when the result may be another: after a start, a repair, or
//! a change of the replicas that are in sync. Another replica may not have answered, so the
//! comparison is also retried with exponential backoff.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_storage::log::Log;
use ottla_storage::log::damage::Difference;

use super::Scrubber;

const LOOK_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn run(scrubber: Arc<Scrubber>) {
    let mut compared = BTreeMap::new();
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let mut before = std::mem::take(&mut compared);
        for log in scrubber.logs.logs() {
            let (name, differences) =
                (log.topic_partition().clone(), log.damage().differences().all());
            if differences.is_empty() || log.damage().is_damaged() || !log.dir().is_responsive() {
                continue;
            }
            // A replica that leaves the ISR and rejoins between two looks changes the version too.
            let image = scrubber.image.load();
            let state = image.topic(&name.topic).and_then(|topic| topic.partition(name.partition));
            let circumstances =
                (state.map(|it| (it.state_version, it.replicas.clone())), differences);
            let last = before.remove(&name).filter(|(known, _, _)| *known == circumstances);
            let since = match last {
                Some((_, since, due)) if Instant::now() < due => {
                    compared.insert(name, (circumstances, since, due));
                    continue;
                }
                last => last.map_or_else(Instant::now, |(_, since, _)| since),
            };
            compare(&scrubber, &log, &circumstances.1).await;
            compared.insert(name, (circumstances, since, Instant::now() + since.elapsed()));
        }
    }
}

async fn compare(scrubber: &Arc<Scrubber>, log: &Arc<Log>, all: &[Difference]) {
    let mut offset = i64::MAX;
    for Difference { offsets, .. } in all.iter().rev() {
        offset = offset.min(offsets.end);
        while offset > offsets.start {
            let Ok(Some(scrubbed)) = scrubber.scrub(log, offset, drop).await else { return };
            offset = scrubbed.checked.base_offset;
        }
    }
}
