//! Limits the number of requests that wait for the coordinators or a disk (`queued.max.requests`).
//!
//! Kafka queues every request for its handler threads. Here, the task of each connection handles
//! requests as soon as it has read them. Requests that are answered from memory, such as Produce
//! and Fetch, never queue, so a slow coordinator does not delay them. Requests that only wait for
//! replicas, records or group members do not count against the limit, either.

use std::future::Future;

use tokio::sync::Semaphore;

/// The limit applies to all connections together. While it is reached, the broker does not read
/// from connections whose next request has to queue.
#[derive(Debug)]
pub(crate) struct RequestQueue {
    places: Semaphore,
}

impl RequestQueue {
    pub(crate) fn new(requests_max: u32) -> Self {
        let places = usize::try_from(requests_max).unwrap_or(usize::MAX);
        Self { places: Semaphore::new(places.clamp(1, Semaphore::MAX_PERMITS)) }
    }

    /// Runs `handler` when there is a place for it: first come, first served.
    pub(crate) async fn run<T>(&self, handler: impl Future<Output = T>) -> T {
        // The semaphore is never closed.
        let _place = self.places.acquire().await;
        handler.await
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn no_more_requests_wait_than_there_are_places_and_the_next_begins_when_one_is_done() {
        let queue = RequestQueue::new(2);
        let (answers, waits): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel::<u8>()).unzip();
        let begun = std::cell::Cell::new(0);
        let mut requests: Vec<_> = waits
            .into_iter()
            .map(|answer| {
                Box::pin(queue.run(async {
                    begun.set(begun.get() + 1);
                    answer.await
                }))
            })
            .collect();
        for request in &mut requests {
            assert!(poll!(request).is_pending());
        }
        assert_eq!(begun.get(), 2);
        for (answer, request) in answers.into_iter().zip(requests) {
            answer.send(7).unwrap();
            assert_eq!(pin!(request).await, Ok(7));
        }
        assert_eq!(begun.get(), 3);
    }
}
