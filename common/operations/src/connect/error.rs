//! The errors of the client of Kafka Connect. None contains a secret.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// Not quoted, since a password in it may be what is wrong.
    #[error(
        "expected the URL of a Connect worker, such as http://HOST:8083; percent-encode a comma in \
         a password"
    )]
    InvalidUrl,
    /// Has each worker's URL with the reason.
    #[error("cannot reach the Connect worker at {0}")]
    Unreachable(String),
    #[error(
        "the Connect worker at {url} may or may not have made the change: {reason}; look at the \
         connector before you try again"
    )]
    OutcomeUnknown { url: String, reason: String },
    #[error("{url} does not answer like a Connect worker")]
    NoWorker { url: String },
    #[error(
        "the Connect worker at {url} requires authentication; set \
         connect.basic.auth.user.info=USER:PASSWORD in the client properties"
    )]
    LoginMissing { url: String },
    #[error("the Connect worker at {url} has refused the user, the password or the token")]
    LoginRefused { url: String },
    #[error("{message}")]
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
        "this worker would have to pass the change on, and with such a name it could hit another \
         connector; name only the leading worker, or for one task the worker that runs it"
    )]
    NameNotForwardable,
    #[error("connector {0:?} is stopped; resume it instead")]
    Stopped(String),
    #[error("task {0} has no worker at the moment, or the workers are rebalancing")]
    TaskWithoutWorker(u32),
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
