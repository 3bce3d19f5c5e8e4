//! The errors of the client of Kafka Connect. None contains a secret.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// Not quoted, since a password in it may be what is wrong.
    #[error(
        "expected the URL of a Connect worker, such as http://HOST:8083; percent-encode a comma in \
         a password"
    )]
    InvalidUrl,
    #[error("cannot reach the Connect worker at {url}: {reason}")]
    Unreachable { url: String, reason: String },
    #[error(
        "the Connect worker at {url} may or may not have made the change: {reason}; look at the \
         connector before you try again"
    )]
    OutcomeUnknown { url: String, reason: String },
    #[error("{url} does not answer like a Connect worker")]
    NoWorker { url: String },
    #[error("{message}{}", advice(*.status))]
    Refused { status: u16, message: String },
    #[error("there is no connector {0:?}")]
    UnknownConnector(String),
    #[error("connector {0:?} exists already")]
    Exists(String),
    #[error(
        "the worker refuses URLs with this name, so it can neither change nor delete such a \
         connector; Connect 4 takes no /, % or \\ in them"
    )]
    NameNotAddressable,
    #[error(
        "the worker has restarted the connector but no task, as those before Connect 3.0 do; \
         restart each task by its number"
    )]
    TasksNotRestarted,
}

impl ConnectError {
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::UnknownConnector(_) | Self::Refused { status: 404, .. })
    }
}

fn advice(status: u16) -> &'static str {
    match status {
        401 => " (log in with connect.basic.auth.user.info=USER:PASSWORD in the client properties)",
        _ => "",
    }
}
