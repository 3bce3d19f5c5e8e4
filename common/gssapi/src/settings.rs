//! What a server must know of `krb5.conf`, as the library reads it.

use std::ptr;
use std::time::{Duration, SystemTime};

use crate::error::{Error, ErrorKind};
use crate::ffi::{self, Api, Handle};

/// The library's default, with a margin for the time that asking takes.
const SKEW_MIN_S: u32 = 310;
/// Two months.
const SKEW_MAX_S: u32 = SKEW_MIN_S << 14;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub default_realm: Option<String>,
    /// No less than `clockskew`.
    pub clock_skew_max: Duration,
}

impl Settings {
    /// Reads the files in `KRB5_CONFIG`, or else `/etc/krb5.conf`. They need not exist.
    pub fn read() -> Result<Self, Error> {
        let context = LibraryContext::new(ffi::api()?)?;
        // The library has no call for the value, only one that compares a time with it.
        let mut skew_s = SKEW_MIN_S;
        while skew_s < SKEW_MAX_S && context.tolerates(skew_s) {
            skew_s *= 2;
        }
        let clock_skew_max = Duration::from_secs(skew_s.into());
        Ok(Self { default_realm: context.default_realm(), clock_skew_max })
    }
}

/// A `krb5_context`.
struct LibraryContext {
    api: &'static Api,
    handle: Handle,
}

impl LibraryContext {
    fn new(api: &'static Api) -> Result<Self, Error> {
        let mut handle = ptr::null_mut();
        // SAFETY: The pointer is to a live value.
        let code = unsafe { (api.krb5_init_context)(&mut handle) };
        if code == 0 {
            return Ok(Self { api, handle });
        }
        // SAFETY: Both calls allow a null context. The message is copied before it is freed.
        let text = unsafe {
            let message = (api.krb5_get_error_message)(ptr::null_mut(), code);
            let text = ffi::string(message);
            (api.krb5_free_error_message)(ptr::null_mut(), message);
            text.unwrap_or_default()
        };
        let text = format!("cannot use krb5.conf ($KRB5_CONFIG, or /etc/krb5.conf): {text}");
        Err(Error::new(ErrorKind::Other, text))
    }

    fn default_realm(&self) -> Option<String> {
        let mut realm = ptr::null_mut();
        // SAFETY: The context is live. The realm is copied before it is freed.
        unsafe {
            if (self.api.krb5_get_default_realm)(self.handle, &mut realm) != 0 {
                return None;
            }
            let text = ffi::string(realm);
            (self.api.krb5_free_default_realm)(self.handle, realm);
            text
        }
    }

    /// Whether the library accepts a clock that is so far ahead.
    fn tolerates(&self, ahead_s: u32) -> bool {
        // The library's times have 32 bits, and wrap.
        let now_s = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as u32;
        // SAFETY: The context is live.
        unsafe { (self.api.krb5_check_clockskew)(self.handle, now_s.wrapping_add(ahead_s)) == 0 }
    }
}

impl Drop for LibraryContext {
    fn drop(&mut self) {
        // SAFETY: The handle is live, and this is its only owner.
        unsafe { (self.api.krb5_free_context)(self.handle) };
    }
}
