//! Tells whether a relayed connection is idle, from the sizes of its frames alone. It is idle while
//! each complete request has had its response. A part of a request does not count, or one byte
//! would hold a place. After a request without a response (`acks=0`) it is never idle again.

use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Activity {
    requests: FrameCount,
    responses: FrameCount,
    /// The broker's last bytes, or else the handover.
    answered_at: Instant,
}

/// Counts the frames of a stream, each of which begins with its size in four bytes.
#[derive(Debug, Default)]
struct FrameCount {
    complete: u64,
    size_bytes_seen: u8,
    /// The bytes that the current frame lacks, once its size is complete.
    left: usize,
}

impl Activity {
    pub(super) fn new(now: Instant) -> Self {
        Self { requests: FrameCount::default(), responses: FrameCount::default(), answered_at: now }
    }

    pub(super) fn client_sent(&mut self, bytes: &[u8]) {
        self.requests.add(bytes);
    }

    pub(super) fn broker_sent(&mut self, bytes: &[u8], now: Instant) {
        self.responses.add(bytes);
        self.answered_at = now;
    }

    /// `None` while the client waits for a response.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        (self.responses.complete >= self.requests.complete).then_some(self.answered_at)
    }
}

impl FrameCount {
    fn add(&mut self, mut bytes: &[u8]) {
        while let Some((first, rest)) = bytes.split_first() {
            if self.size_bytes_seen < 4 {
                self.left = self.left << 8 | usize::from(*first);
                self.size_bytes_seen += 1;
                bytes = rest;
            } else {
                let (body, rest) = bytes.split_at(self.left.min(bytes.len()));
                self.left -= body.len();
                bytes = rest;
            }
            if self.size_bytes_seen == 4 && self.left == 0 {
                self.complete += 1;
                self.size_bytes_seen = 0;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAME: [u8; 6] = [0, 0, 0, 2, 7, 7];

    #[test]
    fn frames_are_counted_however_they_are_cut() {
        let long = [&[0, 0, 1, 1][..], &[0; 257]].concat();
        let stream = [&FRAME[..], &[0; 4], &long, &FRAME[..5]].concat();
        for size in 1..=stream.len() {
            let mut count = FrameCount::default();
            stream.chunks(size).for_each(|chunk| count.add(chunk));
            assert_eq!(count.complete, 3, "in chunks of {size}");
        }
    }

    #[test]
    fn only_a_complete_request_without_its_response_keeps_a_connection_busy() {
        let now = Instant::now();
        let mut activity = Activity::new(now);
        activity.client_sent(&FRAME[..5]);
        assert_eq!(activity.idle_since(), Some(now));
        activity.client_sent(&[&FRAME[5..], &FRAME].concat());
        activity.broker_sent(&FRAME, now);
        assert_eq!(activity.idle_since(), None);
        activity.broker_sent(&FRAME, now);
        activity.client_sent(&[0]);
        assert_eq!(activity.idle_since(), Some(now));
    }
}
