//! The clocks of this member's clients, as the clients report them. Each client receives the
//! readings of all others, so that it can tell whether its own clock or another one is wrong.

use std::collections::BTreeMap;

use ottla_common::types::SessionId;
use parking_lot::Mutex;

use crate::limits::{CLIENT_CLOCK_AGE_MAX_MS, CLIENT_CLOCKS_MAX};

/// The clocks that were reported recently.
#[derive(Debug, Default)]
pub(crate) struct ClientClocks {
    clocks: Mutex<BTreeMap<SessionId, ClientClock>>,
}

#[derive(Clone, Copy, Debug)]
struct ClientClock {
    wall_time_ms: i64,
    /// When the client reported it, on this member's monotonic clock.
    at_ms: u64,
}

impl ClientClocks {
    /// Records a client's clock, and returns the current readings of all other clients' clocks.
    pub(crate) fn exchange(&self, client: SessionId, wall_time_ms: i64, now_ms: u64) -> Vec<i64> {
        let mut clocks = self.clocks.lock();
        clocks.retain(|_, clock| now_ms.saturating_sub(clock.at_ms) <= CLIENT_CLOCK_AGE_MAX_MS);
        if clocks.len() < CLIENT_CLOCKS_MAX || clocks.contains_key(&client) {
            clocks.insert(client, ClientClock { wall_time_ms, at_ms: now_ms });
        }
        let others = clocks.iter().filter(|(id, _)| **id != client);
        let shown = others.map(|(_, clock)| {
            let since_ms = i64::try_from(now_ms.saturating_sub(clock.at_ms)).unwrap_or(i64::MAX);
            clock.wall_time_ms.saturating_add(since_ms)
        });
        shown.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_hears_of_the_others_clocks_until_they_are_silent() {
        let clocks = ClientClocks::default();
        assert_eq!(clocks.exchange(SessionId(1), 5_000, 100), [0; 0]);
        assert_eq!(clocks.exchange(SessionId(2), 9_000, 150), [5_050]);
        assert_eq!(clocks.exchange(SessionId(1), 5_100, 200), [9_050]);
        let later_ms = 200 + CLIENT_CLOCK_AGE_MAX_MS;
        assert_eq!(clocks.exchange(SessionId(3), 0, later_ms).len(), 1);
    }

    #[test]
    fn no_more_clocks_are_kept_than_there_is_room_for() {
        let clocks = ClientClocks::default();
        for id in 0..2 * CLIENT_CLOCKS_MAX {
            let heard = clocks.exchange(SessionId(i64::try_from(id).unwrap()), 0, 0);
            assert!(heard.len() <= CLIENT_CLOCKS_MAX);
        }
    }
}
