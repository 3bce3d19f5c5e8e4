//! Compares replicas that differ again when the result may be another: after a start, a repair, or
//! a change of the replicas that are in sync.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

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
            if before.remove(&name).as_ref() == Some(&circumstances)
                || compare(&scrubber, &log, &circumstances.1).await.is_some()
            {
                compared.insert(name, circumstances);
            }
        }
    }
}

/// `None` if it has to be repeated.
async fn compare(scrubber: &Arc<Scrubber>, log: &Arc<Log>, all: &[Difference]) -> Option<()> {
    let mut offset = i64::MAX;
    for Difference { offsets, .. } in all.iter().rev() {
        // Only committed batches are compared.
        if log.high_watermark() < offsets.end.min(log.log_end_offset()) {
            return None;
        }
        offset = offset.min(offsets.end);
        while offset > offsets.start {
            let scrubbed = scrubber.scrub(log, offset, drop).await.ok()?;
            offset = scrubbed.map_or(i64::MIN, |scrubbed| scrubbed.checked.base_offset);
        }
    }
    Some(())
}
