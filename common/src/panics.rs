//! Turns a panic in a long-lived task or thread into a failure of its server, which would otherwise
//! run on without it and look healthy.

use std::panic::Location;

use tokio::sync::watch;
use tokio::task::JoinError;

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "the task from {}:{} has panicked. This is a bug: please report it with the log above",
    origin.file(),
    origin.line()
)]
pub struct Panicked {
    origin: &'static Location<'static>,
}

/// Keeps the first panic of one server. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct PanicAlarm {
    first: watch::Sender<Option<Panicked>>,
}

impl PanicAlarm {
    /// Raises the alarm if a panic drops the returned guard.
    #[track_caller]
    pub fn guard(&self) -> PanicGuard {
        PanicGuard { alarm: self.clone(), origin: Location::caller() }
    }

    pub fn check(&self) -> Result<(), Panicked> {
        self.first.borrow().map_or(Ok(()), Err)
    }

    pub async fn raised(&self) -> Panicked {
        let mut changes = self.first.subscribe();
        loop {
            if let Err(panicked) = self.check() {
                return panicked;
            }
            // Cannot fail, since `self` is a sender.
            let _ = changes.changed().await;
        }
    }
}

#[derive(Debug)]
#[must_use]
pub struct PanicGuard {
    alarm: PanicAlarm,
    origin: &'static Location<'static>,
}

impl PanicGuard {
    /// Runs `work` under this guard.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        work()
    }

    /// Runs `task` under this guard.
    pub async fn watch<T>(self, task: impl Future<Output = T>) -> T {
        task.await
    }
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let panicked = Panicked { origin: self.origin };
            self.alarm.first.send_modify(|first| *first = first.or(Some(panicked)));
        }
    }
}

/// Continues the panic of a joined task in the caller. `None` if the task was cancelled.
pub fn propagate<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined.map_err(JoinError::try_into_panic) {
        Ok(output) => Some(output),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_)) => None,
    }
}
