//! Keeps the tokens of one login fresh, for all its connections.
//!
//! One refresh runs at a time, in a task of its own: a caller that gives up must not lose a rotated
//! refresh token. A refusal ends the login for good. An outage does not: the access token serves
//! until it expires, and the refresh is tried again.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::error::OidcError;
use super::provider::{IdentityProvider, unavailable};
use super::token_file::TokenFile;
use super::tokens::PersonTokens;
use crate::clock::wall_time_ms;
use crate::config::Secret;
use crate::tasks;

/// For how long after its start callers wait for a refresh. Less than the timeout for connecting to
/// a broker, so that the error names the provider.
const REFRESH_WAIT: Duration = Duration::from_secs(7);

/// How long a process whose token still serves waits for the refresh of another.
const TURN_WAIT: Duration = Duration::from_secs(2);

/// The pause after a refresh that has met an outage.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct SignOn {
    provider: Arc<IdentityProvider>,
    /// If set, it has the tokens, and other processes change them too.
    file: Option<TokenFile>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// With a file: as last read.
    tokens: Option<PersonTokens>,
    /// Why the login has ended.
    end: Option<OidcError>,
    /// Why the last refresh has failed, and when to try again.
    outage: Option<(OidcError, Instant)>,
    running: Option<Refresh>,
}

#[derive(Clone, Debug)]
struct Refresh {
    began: Instant,
    /// Closed when the refresh has ended.
    done: watch::Receiver<()>,
}

impl PartialEq for SignOn {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for SignOn {}

impl SignOn {
    pub fn in_memory(provider: Arc<IdentityProvider>, tokens: PersonTokens) -> Arc<Self> {
        let state = Mutex::new(State { tokens: Some(tokens), ..State::default() });
        Arc::new(Self { provider, file: None, state })
    }

    pub fn in_file(provider: Arc<IdentityProvider>, file: TokenFile) -> Arc<Self> {
        Arc::new(Self { provider, file: Some(file), state: Mutex::default() })
    }

    pub fn provider(&self) -> &Arc<IdentityProvider> {
        &self.provider
    }

    /// `None` before the first use of a file.
    pub fn subject(&self) -> Option<String> {
        self.state.lock().tokens.as_ref().map(|tokens| tokens.subject.clone())
    }

    pub fn has_ended(&self) -> bool {
        self.state.lock().end.is_some()
    }

    /// Whether the last access token can no longer be used.
    pub fn is_expired(&self) -> bool {
        !self.state.lock().tokens.as_ref().is_some_and(|tokens| tokens.is_valid(wall_time_ms()))
    }

    /// Whether the next use of the login would ask the provider.
    pub fn needs_refresh(&self) -> bool {
        self.load(&mut self.state.lock()).is_ok_and(|tokens| is_due(&tokens))
    }

    /// A valid token, which is refreshed first if that is due.
    pub async fn access_token(self: &Arc<Self>) -> Result<Secret, OidcError> {
        if let Some(Refresh { began, mut done }) = self.refresh_if_due()? {
            let _ = timeout_at(began + REFRESH_WAIT, done.changed()).await;
        }
        self.current()
    }

    /// Waits for the end of a refresh that is due, however slow. For a process that may exit soon,
    /// and would lose the answer.
    pub async fn prepare(self: &Arc<Self>) -> Result<(), OidcError> {
        if let Some(mut refresh) = self.refresh_if_due()? {
            let _ = refresh.done.changed().await;
        }
        self.current().map(drop)
    }

    /// Takes the tokens of a new login.
    pub async fn log_in(&self, tokens: PersonTokens) -> Result<(), OidcError> {
        if let Some(file) = &self.file {
            let _lock = file.lock().await?;
            file.write(&self.provider.config, &tokens)?;
        }
        *self.state.lock() = State { tokens: Some(tokens), ..State::default() };
        Ok(())
    }

    /// Ends the login here, and returns its tokens, if it had any, for [`SignOn::revoke`].
    pub async fn log_out(&self) -> Result<Option<PersonTokens>, OidcError> {
        let running = {
            let mut state = self.state.lock();
            state.end = Some(OidcError::LoggedOut("you have signed out".to_owned()));
            state.running.clone()
        };
        if let Some(mut refresh) = running {
            let _ = refresh.done.changed().await;
        }
        let tokens = self.state.lock().tokens.take();
        let Some(file) = &self.file else { return Ok(tokens) };
        let _lock = file.lock().await?;
        let tokens = file.exists().then(|| file.read(&self.provider.config)).transpose();
        file.remove()?;
        tokens.map_err(|error| {
            OidcError::Invalid(format!("deleted the tokens here, but cannot revoke them: {error}"))
        })
    }

    /// Asks the provider to withdraw the refresh token. False if it offers no way to.
    pub async fn revoke(&self, tokens: &PersonTokens) -> Result<bool, OidcError> {
        self.provider.revoke(tokens).await
    }

    fn current(&self) -> Result<Secret, OidcError> {
        let state = self.state.lock();
        let valid = state.tokens.as_ref().filter(|tokens| tokens.is_valid(wall_time_ms()));
        match (&state.end, valid, &state.outage) {
            (None, Some(tokens), _) => Ok(tokens.access.clone()),
            (Some(error), ..) | (None, None, Some((error, _))) => Err(error.clone()),
            (None, None, None) => Err(unavailable(self.provider.issuer(), "no answer in time")),
        }
    }

    /// Returns the refresh to wait for.
    fn refresh_if_due(self: &Arc<Self>) -> Result<Option<Refresh>, OidcError> {
        let mut state = self.state.lock();
        // A task that was dropped with its runtime has left a closed channel.
        let running = state.running.clone().filter(|it| it.done.has_changed().is_ok());
        if state.end.is_some() || running.is_some() {
            return Ok(running);
        }
        let tokens = self.load(&mut state)?;
        let is_paused = state.outage.as_ref().is_some_and(|(_, until)| Instant::now() < *until);
        if is_paused || !is_due(&tokens) {
            return Ok(None);
        }
        let (sender, done) = watch::channel(());
        state.running = Some(Refresh { began: Instant::now(), done });
        let running = state.running.clone();
        drop(state);
        let own = Arc::clone(self);
        tasks::spawn(async move {
            let refreshed = own.refresh().await;
            let mut state = own.state.lock();
            state.running = None;
            let was_down = state.outage.take().is_some();
            if let Err(error) = &refreshed
                && !(was_down && matches!(error, OidcError::Unavailable(_)))
            {
                let user = state.tokens.as_ref().map_or("", |tokens| &tokens.name);
                tracing::warn!(user, "cannot refresh a session: {error}");
            }
            match refreshed {
                Ok(()) => {}
                Err(outage @ OidcError::Unavailable(_)) => {
                    state.outage = Some((outage, Instant::now() + RETRY_PAUSE));
                }
                Err(refusal) => state.end = Some(refusal),
            }
            drop(sender);
        });
        Ok(running)
    }

    /// Reads the file each time, so that a running command notices a logout.
    fn load(&self, state: &mut State) -> Result<PersonTokens, OidcError> {
        let logged_out = |reason: &str| OidcError::LoggedOut(reason.to_owned());
        if let Some(file) = &self.file {
            let tokens = file.read(&self.provider.config)?;
            if state.tokens.as_ref().is_some_and(|before| before.subject != tokens.subject) {
                return Err(logged_out("another user has signed in since this command began"));
            }
            state.tokens = Some(tokens);
        }
        state.tokens.clone().ok_or_else(|| logged_out("you are not signed in"))
    }

    async fn refresh(&self) -> Result<(), OidcError> {
        let _lock = match &self.file {
            Some(file) if self.is_expired() => Some(file.lock().await?),
            Some(file) => match file.lock_within(TURN_WAIT).await {
                Err(_) if self.is_expired() => Some(file.lock().await?),
                locked => Some(locked?),
            },
            None => None,
        };
        let mut tokens = self.load(&mut self.state.lock())?;
        // Another process may have been faster.
        if !is_due(&tokens) {
            return Ok(());
        }
        // A full disk must show before the refresh token is spent, or its successor is lost.
        let store = |tokens: &PersonTokens| {
            self.file.as_ref().map_or(Ok(()), |file| file.write(&self.provider.config, tokens))
        };
        if tokens.can_refresh() {
            store(&tokens)?;
        }
        let refreshed = self.provider.refresh(&mut tokens, store).await;
        self.state.lock().tokens = Some(tokens);
        refreshed
    }
}

/// Without a refresh token, the attempt only ends the login, so it waits until the last moment.
fn is_due(tokens: &PersonTokens) -> bool {
    let now_ms = wall_time_ms();
    if tokens.can_refresh() { !tokens.is_fresh(now_ms) } else { !tokens.is_valid(now_ms) }
}
