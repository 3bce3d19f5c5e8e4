//! The C declarations of `gssapi.h`, `gssapi_ext.h` and `krb5.h` that we use, and the loading of
//! the library.

use std::error::Error as _;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::marker::PhantomData;
use std::ptr;
use std::sync::OnceLock;

use libloading::Library;

use crate::error::{Error, ErrorKind};

/// Apple's own library is Heimdal, which cannot take a keytab for each call.
#[cfg(target_os = "macos")]
const FILES: &[&str] = &[
    "/opt/homebrew/opt/krb5/lib/libgssapi_krb5.2.2.dylib",
    "/usr/local/opt/krb5/lib/libgssapi_krb5.2.2.dylib",
    "/opt/local/lib/libgssapi_krb5.2.2.dylib",
];
#[cfg(target_os = "macos")]
const ADVICE: &str = "install it with \"brew install krb5\"";

#[cfg(not(target_os = "macos"))]
const FILES: &[&str] = &["libgssapi_krb5.so.2"];
#[cfg(not(target_os = "macos"))]
const ADVICE: &str = "install the package libgssapi-krb5-2 (Debian, Ubuntu) or krb5-libs (Red Hat)";

/// A name, a credential or a context of the library. Null is none.
pub(crate) type Handle = *mut c_void;

/// `gss_buffer_desc`, for bytes that the library only reads.
#[repr(C)]
pub(crate) struct Input<'a> {
    length: usize,
    value: *const u8,
    bytes: PhantomData<&'a [u8]>,
}

impl<'a> Input<'a> {
    pub(crate) fn of(bytes: &'a [u8]) -> Self {
        Self { length: bytes.len(), value: bytes.as_ptr(), bytes: PhantomData }
    }
}

/// `gss_buffer_desc`, for bytes that the library allocates. Dropping it releases them.
#[repr(C)]
pub(crate) struct Output {
    length: usize,
    value: *mut u8,
}

impl Output {
    pub(crate) fn new() -> Self {
        Self { length: 0, value: ptr::null_mut() }
    }

    pub(crate) fn to_vec(&self) -> Vec<u8> {
        if self.value.is_null() {
            return Vec::new();
        }
        // SAFETY: Only the library sets the fields, to `length` bytes that live until `drop`.
        unsafe { std::slice::from_raw_parts(self.value, self.length) }.to_vec()
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        if let Some(api) = LOADED.get().filter(|_| !self.value.is_null()) {
            // SAFETY: The library has allocated the bytes, and nothing refers to them any more.
            unsafe { (api.gss_release_buffer)(&mut 0, self) };
        }
    }
}

/// `gss_OID_desc`.
#[repr(C)]
#[cfg_attr(all(target_os = "macos", target_arch = "x86_64"), repr(packed(2)))]
pub(crate) struct Oid {
    length: u32,
    elements: &'static [u8; 10],
}

/// 1.2.840.113554.1.2.2. The last byte only pads it to the size of the others.
pub(crate) static KERBEROS: Oid =
    Oid { length: 9, elements: b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x00" };
/// The type of names such as `kafka/host@REALM`.
pub(crate) static PRINCIPAL_NAME: Oid =
    Oid { length: 10, elements: b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01" };
/// The type of names such as `kafka@host`.
pub(crate) static SERVICE_NAME: Oid =
    Oid { length: 10, elements: b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04" };

/// `gss_OID_set_desc`, with one element.
#[repr(C)]
pub(crate) struct OidSet {
    count: usize,
    elements: &'static Oid,
}

pub(crate) static ONLY_KERBEROS: OidSet = OidSet { count: 1, elements: &KERBEROS };

/// `gss_key_value_element_desc`.
#[repr(C)]
pub(crate) struct StoreEntry {
    pub key: *const c_char,
    pub value: *const c_char,
}

/// `gss_key_value_set_desc`.
#[repr(C)]
pub(crate) struct Store {
    pub count: u32,
    pub elements: *const StoreEntry,
}

/// Declares [`Api`], with a field for each function, and the code that looks them up.
macro_rules! functions {
    ($(fn $name:ident($($argument:ident: $kind:ty),* $(,)?) $(-> $result:ty)?;)*) => {
        pub(crate) struct Api {
            $(pub $name: unsafe extern "C" fn($($argument: $kind),*) $(-> $result)?,)*
            /// Keeps the functions in memory.
            _library: Library,
        }

        impl Api {
            fn of(library: Library) -> Result<Self, libloading::Error> {
                Ok(Self {
                    // SAFETY: The types are those of the library's headers, and the pointers are
                    // kept together with the library.
                    $($name: *unsafe { library.get(stringify!($name)) }?,)*
                    _library: library,
                })
            }
        }
    };
}

// The functions of `libkrb5` are found because the library depends on it.
functions! {
    fn gss_import_name(
        minor: *mut u32, text: *const Input<'_>, kind: *const Oid, name: *mut Handle,
    ) -> u32;
    fn gss_display_name(
        minor: *mut u32, name: Handle, text: *mut Output, kind: *mut *const Oid,
    ) -> u32;
    fn gss_release_name(minor: *mut u32, name: *mut Handle) -> u32;
    fn gss_acquire_cred_from(
        minor: *mut u32, name: Handle, lifetime: u32, mechanisms: *const OidSet, usage: c_int,
        store: *const Store, credential: *mut Handle, actual_mechanisms: *mut *mut OidSet,
        actual_lifetime: *mut u32,
    ) -> u32;
    fn gss_release_cred(minor: *mut u32, credential: *mut Handle) -> u32;
    fn gss_accept_sec_context(
        minor: *mut u32, context: *mut Handle, credential: Handle, input: *const Input<'_>,
        bindings: *const c_void, client: *mut Handle, mechanism: *mut *const Oid,
        output: *mut Output, flags: *mut u32, lifetime: *mut u32, delegated: *mut Handle,
    ) -> u32;
    fn gss_init_sec_context(
        minor: *mut u32, credential: Handle, context: *mut Handle, target: Handle,
        mechanism: *const Oid, flags: u32, lifetime: u32, bindings: *const c_void,
        input: *const Input<'_>, actual_mechanism: *mut *const Oid, output: *mut Output,
        actual_flags: *mut u32, actual_lifetime: *mut u32,
    ) -> u32;
    fn gss_delete_sec_context(minor: *mut u32, context: *mut Handle, output: *mut Output) -> u32;
    fn gss_wrap(
        minor: *mut u32, context: Handle, encrypts: c_int, quality: u32, input: *const Input<'_>,
        is_encrypted: *mut c_int, output: *mut Output,
    ) -> u32;
    fn gss_unwrap(
        minor: *mut u32, context: Handle, input: *const Input<'_>, output: *mut Output,
        is_encrypted: *mut c_int, quality: *mut u32,
    ) -> u32;
    fn gss_display_status(
        minor: *mut u32, status: u32, kind: c_int, mechanism: *const Oid, position: *mut u32,
        text: *mut Output,
    ) -> u32;
    fn gss_release_buffer(minor: *mut u32, buffer: *mut Output) -> u32;
    fn krb5_init_context(context: *mut Handle) -> i32;
    fn krb5_free_context(context: Handle);
    fn krb5_get_default_realm(context: Handle, realm: *mut *mut c_char) -> i32;
    fn krb5_free_default_realm(context: Handle, realm: *mut c_char);
    fn krb5_check_clockskew(context: Handle, time: u32) -> i32;
    fn krb5_get_error_message(context: Handle, code: i32) -> *const c_char;
    fn krb5_free_error_message(context: Handle, message: *const c_char);
}

/// Never unloaded: the library registers destructors for threads.
static LOADED: OnceLock<Api> = OnceLock::new();

/// Loads the library, unless that has succeeded before.
pub(crate) fn api() -> Result<&'static Api, Error> {
    if let Some(api) = LOADED.get() {
        return Ok(api);
    }
    // A static glibc would load it together with a second C library, which can crash the process.
    if cfg!(target_feature = "crt-static") {
        let text = "a statically linked Ottla cannot load MIT Kerberos's library; install a \
                    build that was made without --static";
        return Err(Error::new(ErrorKind::NoLibrary, text.to_owned()));
    }
    let mut reasons = Vec::new();
    for file in FILES {
        // SAFETY: Loading runs the library's initializers, which have no preconditions.
        match unsafe { Library::new(*file) }.and_then(Api::of) {
            Ok(api) => return Ok(LOADED.get_or_init(|| api)),
            Err(error) => reasons.push(error.source().unwrap_or(&error).to_string()),
        }
    }
    let text = format!("cannot load MIT Kerberos's library ({}); {ADVICE}", reasons.join("; "));
    Err(Error::new(ErrorKind::NoLibrary, text))
}

/// Copies a string of the library.
///
/// # Safety
/// `text` is null, or points to a string that ends with NUL.
pub(crate) unsafe fn string(text: *const c_char) -> Option<String> {
    // SAFETY: The caller's promise.
    (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }.to_string_lossy().into_owned())
}
