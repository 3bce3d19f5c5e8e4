//! Names and credentials, which release the library's handles when they are dropped.

use std::ffi::{CStr, CString, c_int};
use std::ptr;

use crate::error::{Error, ErrorKind, check};
use crate::ffi::{self, Api, Handle, Input, Oid, Output, Store, StoreEntry};

const INITIATE: c_int = 1;
const ACCEPT: c_int = 2;
const LONGEST_LIFETIME: u32 = u32::MAX;

pub struct Name {
    pub(crate) api: &'static Api,
    pub(crate) handle: Handle,
}

// SAFETY: The library's handles belong to no thread. Without `Sync`, one thread uses it at a time.
unsafe impl Send for Name {}

impl Name {
    /// `name@REALM` or `name/host@REALM`. Without a realm, it is in the default realm.
    pub fn principal(text: &str) -> Result<Self, Error> {
        Self::import(text, &ffi::PRINCIPAL_NAME)
    }

    /// A service on a host. `krb5.conf` decides the realm, and whether DNS rewrites the host.
    pub fn service(service: &str, host: &str) -> Result<Self, Error> {
        Self::import(&format!("{service}@{host}"), &ffi::SERVICE_NAME)
    }

    /// A service on any host, for a server. Older libraries would take `service@` for a service on
    /// a host with an empty name.
    pub fn service_anywhere(service: &str) -> Result<Self, Error> {
        Self::import(service, &ffi::SERVICE_NAME)
    }

    fn import(text: &str, kind: &'static Oid) -> Result<Self, Error> {
        let (api, text) = (ffi::api()?, c_string(text)?);
        let (mut name, mut minor) = (Self { api, handle: ptr::null_mut() }, 0);
        let input = Input::of(text.as_bytes());
        // SAFETY: All pointers are to live values. The library copies the text.
        let major = unsafe { (api.gss_import_name)(&mut minor, &input, kind, &mut name.handle) };
        check(api, major, minor).map(|()| name)
    }

    pub(crate) fn text(&self) -> Result<String, Error> {
        let (api, mut text, mut minor) = (self.api, Output::new(), 0);
        // SAFETY: The handle is live, or null, which the library refuses. The type is optional.
        let major =
            unsafe { (api.gss_display_name)(&mut minor, self.handle, &mut text, ptr::null_mut()) };
        check(api, major, minor)?;
        String::from_utf8(text.to_vec())
            .map_err(|_| Error::new(ErrorKind::Other, "the principal's name is not UTF-8"))
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: The handle is live, and this is its only owner.
            unsafe { (self.api.gss_release_name)(&mut 0, &mut self.handle) };
        }
    }
}

/// Keys or tickets. Acquiring them reads files, and may ask a KDC.
pub struct Credential {
    pub(crate) api: &'static Api,
    pub(crate) handle: Handle,
}

// SAFETY: As for `Name`.
unsafe impl Send for Credential {}

impl Credential {
    /// Accepts tickets for `principal` alone. `keytab` is written like `FILE:/path`.
    ///
    /// The library's replay cache is off, so **the caller must detect replays**.
    pub fn of_server(principal: &Name, keytab: &str) -> Result<Self, Error> {
        Self::acquire(Some(principal), ACCEPT, &[(c"keytab", keytab), (c"rcache", "none:")])
    }

    /// The tickets in `cache`, by default those of `kinit`. With a `keytab`, the library gets new
    /// ones into that cache when they are missing or old.
    pub fn of_client(
        principal: Option<&Name>,
        keytab: Option<&str>,
        cache: Option<&str>,
    ) -> Result<Self, Error> {
        let keytab = keytab.map(|keytab| (c"client_keytab", keytab));
        let store: Vec<_> = keytab.into_iter().chain(cache.map(|it| (c"ccache", it))).collect();
        Self::acquire(principal, INITIATE, &store)
    }

    fn acquire(name: Option<&Name>, usage: c_int, store: &[(&CStr, &str)]) -> Result<Self, Error> {
        let api = ffi::api()?;
        let values = store.iter().map(|(_, value)| c_string(value));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let entries: Vec<_> = std::iter::zip(store, &values)
            .map(|((key, _), value)| StoreEntry { key: key.as_ptr(), value: value.as_ptr() })
            .collect();
        let store = Store { count: entries.len() as u32, elements: entries.as_ptr() };
        let (mut credential, mut minor) = (Self { api, handle: ptr::null_mut() }, 0);
        // SAFETY: `store` points into `entries`, and those into `values`; both outlive the call.
        // The name, the store and the last two results may be null.
        let major = unsafe {
            (api.gss_acquire_cred_from)(
                &mut minor,
                name.map_or(ptr::null_mut(), |name| name.handle),
                LONGEST_LIFETIME,
                &ffi::ONLY_KERBEROS,
                usage,
                if entries.is_empty() { ptr::null() } else { &raw const store },
                &mut credential.handle,
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        check(api, major, minor).map(|()| credential)
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: The handle is live, and this is its only owner.
            unsafe { (self.api.gss_release_cred)(&mut 0, &mut self.handle) };
        }
    }
}

fn c_string(text: &str) -> Result<CString, Error> {
    CString::new(text).map_err(|_| Error::new(ErrorKind::Other, "a name or a path contains NUL"))
}
