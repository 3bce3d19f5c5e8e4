//! The library's failures, with its own words and the causes that callers tell apart.

use std::ffi::c_int;
use std::{fmt, ptr};

use crate::ffi::{Api, Output};

/// The number of Kerberos's first error. Those of RFC 4120 follow by their own numbers.
const KERBEROS_ERRORS: i32 = -1_765_328_384;

const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;

const CREDENTIALS_EXPIRED: u32 = 11 << 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    NoLibrary,
    /// Two clocks differ by more than `clockskew`, or a ticket is not valid yet.
    ClockSkew,
    Expired,
    /// The keytab has no key that fits.
    WrongKey,
    /// The KDC has refused the client's key, and counts that against its account.
    RefusedKey,
    /// The KDC does not know the service.
    UnknownService,
    KdcUnreachable,
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    pub kind: ErrorKind,
    /// May quote names that the peer has sent, but no key.
    text: String,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into() }
    }

    /// Must be called on the thread that made the failed call: the library keeps the details there.
    pub(crate) fn of_status(api: &Api, major: u32, minor: u32) -> Self {
        let kind = match minor.cast_signed().wrapping_sub(KERBEROS_ERRORS) {
            // TKT_NYV, SKEW, and a skewed reply of the KDC.
            33 | 37 | 148 => ErrorKind::ClockSkew,
            32 => ErrorKind::Expired,
            // PREAUTH_FAILED.
            24 => ErrorKind::RefusedKey,
            // BAD_INTEGRITY, NOT_US, BADKEYVER, NOKEY, and a missing keytab entry.
            31 | 35 | 44 | 45 | 181 => ErrorKind::WrongKey,
            7 => ErrorKind::UnknownService,
            156 => ErrorKind::KdcUnreachable,
            _ if major == CREDENTIALS_EXPIRED => ErrorKind::Expired,
            _ => ErrorKind::Other,
        };
        // The library renumbers a minor status of 0, and then describes it as a success.
        let is_telling = |text: &String| !matches!(&**text, "" | "Success" | "Unknown error");
        let detail = (minor != 0).then(|| describe(api, minor, MINOR_STATUS)).filter(is_telling);
        Self { kind, text: detail.unwrap_or_else(|| describe(api, major, MAJOR_STATUS)) }
    }
}

/// Fails unless a call is complete, without a remark such as "out of sequence".
pub(crate) fn check(api: &Api, major: u32, minor: u32) -> Result<(), Error> {
    if major == 0 { Ok(()) } else { Err(Error::of_status(api, major, minor)) }
}

fn describe(api: &Api, status: u32, kind: c_int) -> String {
    let mut text = Output::new();
    // SAFETY: All pointers are to live values, except the mechanism, which may be null.
    unsafe { (api.gss_display_status)(&mut 0, status, kind, ptr::null(), &mut 0, &mut text) };
    String::from_utf8_lossy(&text.to_vec()).into_owned()
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Error {}
