//! What is wrong with a broker's logs and stays so until somebody acts or a retry succeeds, as
//! sentences for `/health`.

use ottla_common::types::TopicPartition;

use super::LogManager;

/// Of each kind of problem. A failing disk gives thousands of logs the same one.
const LISTED_LOGS_MAX: usize = 10;

impl LogManager {
    pub fn problems(&self) -> Vec<String> {
        let offline = self.dirs.iter().filter_map(|dir| dir.check_online().err());
        let mut problems: Vec<String> = offline.map(|error| error.to_string()).collect();
        let missing = self.missing_dirs.iter();
        problems.extend(missing.map(|(_, why)| format!("a log directory is offline: {why}")));
        problems.extend(self.background.sentences());
        let logs = self.logs.read();
        let damaged = logs.damaged.iter().map(|(name, why)| {
            format!("{name} is offline on this broker; mend this and restart the broker: {why}")
        });
        problems.extend(first_few(damaged));
        let uncreated = logs.uncreated.iter();
        let uncreated =
            uncreated.map(|(name, why)| format!("{name} is offline on this broker: {why}"));
        problems.extend(first_few(uncreated));
        problems.extend(first_few(logs.online.iter().filter_map(|(name, log)| {
            let damage = log.damage().ranges();
            let more = if damage.len() > 1 { " (it has more damage)" } else { "" };
            Some(format!("{name} {}{more}", damage.first()?))
        })));
        problems.extend(first_few(logs.online.iter().filter_map(|(name, log)| {
            let lost = log
                .damage()
                .missing_offsets()
                .into_iter()
                .find(|range| range.first < range.next)?;
            Some(format!(
                "{name} has lost the records at offsets {} to {}",
                lost.first,
                lost.next - 1
            ))
        })));
        problems.extend(first_few(logs.online.iter().filter_map(|(name, log)| {
            Some(format!("{name} {}", log.damage().differences().undecided()?))
        })));
        problems.extend(first_few(logs.online.iter().filter_map(|(name, log)| {
            Some(format!("{name} is not being compacted: {}", log.cleaning().failure()?))
        })));
        problems
    }

    /// The logs that could not be opened or created, or that are damaged.
    pub fn unusable(&self) -> Vec<TopicPartition> {
        let logs = self.logs.read();
        let unreadable = logs.online.iter().filter(|(_, log)| log.damage().is_damaged());
        let unopened = logs.damaged.keys().chain(logs.uncreated.keys());
        unopened.chain(unreadable.map(|(name, _)| name)).cloned().collect()
    }
}

fn first_few(mut sentences: impl Iterator<Item = String>) -> Vec<String> {
    let mut listed: Vec<String> = sentences.by_ref().take(LISTED_LOGS_MAX).collect();
    let more = sentences.count();
    if let Some(last) = listed.last_mut().filter(|_| more > 0) {
        *last = format!("{last} (and {more} more partitions)");
    }
    listed
}
