//! The two ends of the image's health check. A server reports its state on a local socket, so the
//! check needs no address, certificate or password, however the listeners are configured.

use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::io::AsyncWriteExt;
use tracing::warn;

use super::{ServerKind, is_inside};
use crate::shutdown::Shutdown;

/// A server answers only after its start, and not while it stops.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// After a failed accept, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// Without causes: any process in the same network namespace can ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ServerHealth {
    Ready = b'r',
    /// Ready, but some writes fail.
    Degraded = b'd',
    NotReady = b'n',
}

/// Shows that this container runs a server. Open it early, and keep it until the process ends.
#[derive(Debug)]
pub struct HealthSocket(Option<UnixListener>);

impl HealthSocket {
    /// Does nothing outside of the image, and for a container's second server of one kind.
    pub fn open(server: ServerKind) -> Self {
        let bind = || address(server).and_then(|address| UnixListener::bind_addr(&address)).ok();
        Self(is_inside().then(bind).flatten())
    }

    /// Answers with the results of `health` until `shutdown` fires.
    pub fn answer(
        &self,
        shutdown: &Shutdown,
        health: impl Fn() -> BoxFuture<'static, ServerHealth> + Send + Sync + 'static,
    ) {
        let Some(socket) = &self.0 else { return };
        let listener = socket.set_nonblocking(true).and_then(|()| socket.try_clone());
        let listener = match listener.and_then(tokio::net::UnixListener::from_std) {
            Ok(listener) => listener,
            Err(error) => return warn!(%error, "cannot answer the container's health check"),
        };
        let stop = shutdown.clone();
        let answers = async move {
            loop {
                let Ok((mut stream, _)) = listener.accept().await else {
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                };
                let found = tokio::time::timeout(ANSWER_TIMEOUT, health()).await;
                // The check may have ended.
                let _ = stream.write_u8(found.unwrap_or(ServerHealth::NotReady) as u8).await;
            }
        };
        shutdown.spawn(async move {
            stop.run_until_stopped(answers).await;
        });
    }
}

/// `None` if this container runs no such server.
pub fn ask(server: ServerKind) -> io::Result<Option<ServerHealth>> {
    let mut stream = match UnixStream::connect_addr(&address(server)?) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Ok(None),
        stream => stream?,
    };
    stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    let mut answer = [0];
    let is_answered = stream.read_exact(&mut answer).is_ok();
    let mut serving = [ServerHealth::Ready, ServerHealth::Degraded].into_iter();
    let found = serving.find(|health| is_answered && *health as u8 == answer[0]);
    Ok(Some(found.unwrap_or(ServerHealth::NotReady)))
}

/// Containers may share a network, so the name includes their namespace of processes.
fn address(server: ServerKind) -> io::Result<SocketAddr> {
    let namespace = std::fs::metadata("/proc/self/ns/pid")?.ino();
    crate::platform::abstract_socket(&format!("ottla/{namespace}/{}", server.name()))
}
