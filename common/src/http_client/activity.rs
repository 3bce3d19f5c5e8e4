//! When a connection has last moved a byte, so that a slow transfer can be told from a stalled one.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout_at};

/// The time of the last progress. Clones share it.
#[derive(Clone, Debug)]
pub struct Activity(Arc<Mutex<Instant>>);

impl Default for Activity {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }
}

impl Activity {
    pub fn note(&self) {
        *self.0.lock() = Instant::now();
    }

    /// Runs `work` until it ends, or has made no progress for `silence`.
    pub async fn unless_stalled<T>(
        &self,
        silence: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = std::pin::pin!(work);
        self.note();
        loop {
            let last = *self.0.lock();
            match timeout_at(last + silence, &mut work).await {
                Ok(done) => return Some(done),
                Err(_) if *self.0.lock() == last => return None,
                Err(_) => {}
            }
        }
    }
}

/// A stream that notes each read and write.
pub(super) struct WatchedStream<S> {
    pub stream: S,
    pub activity: Activity,
}

impl<S> WatchedStream<S> {
    fn noted<T>(&self, polled: Poll<T>) -> Poll<T> {
        if polled.is_ready() {
            self.activity.note();
        }
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WatchedStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.noted(polled)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WatchedStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        self.noted(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transfer_may_take_any_time_while_its_bytes_move() {
        let (stream, mut peer) = tokio::io::duplex(1);
        let activity = Activity::default();
        let mut stream = WatchedStream { stream, activity: activity.clone() };
        let silence = Duration::from_secs(10);
        let _slow_peer = tokio::spawn(async move {
            for _ in 0..100 {
                tokio::time::sleep(silence / 4).await;
                peer.read_u8().await.unwrap();
            }
            for _ in 0..100 {
                tokio::time::sleep(silence / 4).await;
                peer.write_u8(0).await.unwrap();
            }
            peer
        });
        let mut bytes = [0; 100];
        activity.unless_stalled(silence, stream.write_all(&bytes)).await.unwrap().unwrap();
        activity.unless_stalled(silence, stream.read_exact(&mut bytes)).await.unwrap().unwrap();
        assert!(activity.unless_stalled(silence, stream.read_u8()).await.is_none());
    }
}
