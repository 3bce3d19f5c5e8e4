//! The console's limits and intervals, each with its reason.

use std::time::Duration;

/// The pause between snapshots while a page is open. Pages refresh at the same pace.
pub(crate) const POLL_WATCHED: Duration = Duration::from_secs(2);
/// The pause while no page is open, so that the plots have a past when one opens.
pub(crate) const POLL_UNWATCHED: Duration = Duration::from_secs(10);
/// A pause is at least this many times as long as the snapshot took, to spare a large cluster.
pub(crate) const POLL_PAUSE_FACTOR: u32 = 5;
/// A page counts as open for this long after its last request.
pub(crate) const WATCHED_FOR_MS: u64 = 30_000;
/// Listing the sizes of all logs is the most expensive part of a snapshot.
pub(crate) const DISKS_EVERY_MS: u64 = 10_000;
/// The pause before a user without Describe on the cluster asks again. Brokers audit each denial.
pub(crate) const DENIED_PAUSE_MS: u64 = 300_000;
/// The groups in one request for offsets or members.
pub(crate) const GROUPS_PER_REQUEST: usize = 1_000;
/// The partitions per snapshot whose lag is counted in records, which takes a fetch.
pub(crate) const COUNTED_LAGS_MAX: usize = 200;

/// How far the plots go back. Polling ends when nobody has looked for as long.
pub(crate) const HISTORY_MS: i64 = 3_600_000;
/// The points of all series of one metric, 8 bytes each. With many series each gets shorter.
pub(crate) const HISTORY_POINTS_MAX: usize = 250_000;
/// The rebalances and elections that the plots can mark.
pub(crate) const HISTORY_EVENTS_MAX: usize = 1_000;

/// The suspects that are put to `why` in one round, which takes several requests for each.
pub(crate) const EXPLAINED_MAX: usize = 8;
pub(crate) const EXPLAIN_EVERY_MS: u64 = 10_000;

/// The rows on one page of a list.
pub(crate) const PAGE_ROWS: usize = 50;
/// The characters of a value in a list of records.
pub(crate) const ROW_CHARACTERS_MAX: usize = 400;
/// The fields that a list of records shows as columns. Each is looked up in every row.
pub(crate) const COLUMNS_MAX: usize = 12;
/// The elements of an array in one cell.
pub(crate) const COLUMN_VALUES_MAX: usize = 10;
/// The names of the fields that one row offers as columns. They are sent with the row.
pub(crate) const OFFERED_COLUMNS_MAX: usize = 60;
pub(crate) const COLUMN_NAME_BYTES_MAX: usize = 120;
/// The bytes of a key, a value or a znode that a page shows. A download has all.
pub(crate) const SHOWN_BYTES_MAX: usize = 256 << 10;
pub(crate) const HEX_BYTES_MAX: usize = 4 << 10;
pub(crate) const SHOWN_HEADERS_MAX: usize = 100;
/// The rows that a live tail sends in a quarter of a second. Nobody can read more.
pub(crate) const TAIL_ROWS_MAX: usize = 25;

/// Searches, tails and exports at one time. Each has its own connections and buffers.
pub(crate) const STREAMS_MAX: usize = 32;
/// The share of one user who has logged in.
pub(crate) const STREAMS_PER_USER_MAX: usize = 8;
/// Pages that read records at one time; further ones wait.
pub(crate) const RECORD_READS_MAX: usize = 8;
pub(crate) const CONNECTIONS_MAX: usize = 512;
/// Fits a record of 1 MB in a form, where a byte takes up to three.
pub(crate) const FORM_BYTES_MAX: usize = 4 << 20;

pub(crate) const SESSION_MS: u64 = 12 * 3_600_000;
pub(crate) const SESSIONS_MAX: usize = 1_000;
/// A further login ends the user's oldest session, so that one user cannot fill the table.
pub(crate) const SESSIONS_PER_USER_MAX: usize = 20;
/// Logins at one time. Each hashes a password, and the brokers delay those that fail.
pub(crate) const LOGINS_MAX: usize = 4;
/// How long the brokers' word on a password counts. They end no connection when it changes, so
/// only a new login shows that, which they audit.
pub(crate) const PASSWORD_CHECK_MS: u64 = 10_000;
/// How often a stream checks that its session still exists.
pub(crate) const SESSION_CHECK: Duration = Duration::from_millis(500);

/// The sessions of one person with single sign-on. Each has its own tokens, and so polls by itself.
pub(crate) const SIGN_ONS_PER_USER_MAX: usize = 5;
/// The time that a person has at the identity provider.
pub(crate) const SIGN_ON_MS: u64 = 15 * 60_000;
/// The finished logins that are remembered, to refuse a repeated one without asking the provider.
pub(crate) const SPENT_SIGN_ONS_MAX: usize = 1_000;
/// The page to return to after a login travels in a cookie, which holds 4 KiB.
pub(crate) const RETURN_PATH_BYTES_MAX: usize = 2_048;
