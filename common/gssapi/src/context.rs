//! Security contexts: how a server and a client establish one, and the messages that it signs.

use std::{fmt, ptr};

use crate::error::{Error, ErrorKind, check};
use crate::ffi::{self, Api, Handle, Input, Output};
use crate::handles::{Credential, Name};

const CONTINUE_NEEDED: u32 = 1;

const MUTUAL: u32 = 2;
const SEQUENCE: u32 = 8;
const INTEGRITY: u32 = 32;

/// The session key of a client and a server. Its methods only compute, and so never block.
pub struct Context {
    api: &'static Api,
    handle: Handle,
}

// SAFETY: The library's handles belong to no thread. Without `Sync`, one thread uses it at a time.
unsafe impl Send for Context {}

/// A ticket that a server has accepted.
#[derive(Debug)]
pub struct Accepted {
    pub context: Context,
    /// The client's principal, with its realm.
    pub client: String,
    /// The server's proof. Empty unless the client has asked for one.
    pub reply: Vec<u8>,
}

impl Context {
    /// Verifies a client's first token. Reads the keytab.
    pub fn accept(credential: &Credential, token: &[u8]) -> Result<Accepted, Error> {
        let api = credential.api;
        let mut context = Self { api, handle: ptr::null_mut() };
        let mut client = Name { api, handle: ptr::null_mut() };
        let (mut reply, mut minor) = (Output::new(), 0);
        // SAFETY: The credential is live, and a null context asks for a new one. The other null
        // pointers are for optional arguments and results. Each handle that the library returns,
        // also with a failure, has an owner that releases it.
        let major = unsafe {
            (api.gss_accept_sec_context)(
                &mut minor,
                &mut context.handle,
                credential.handle,
                &Input::of(token),
                ptr::null(),
                &mut client.handle,
                ptr::null_mut(),
                &mut reply,
                ptr::null_mut(),
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        check(api, major, minor)?;
        Ok(Accepted { context, client: client.text()?, reply: reply.to_vec() })
    }

    /// Signs a message, without encrypting it.
    pub fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let (api, input, mut output, mut minor) = (self.api, Input::of(message), Output::new(), 0);
        // SAFETY: The context is live and borrowed exclusively. The null result is optional.
        let major = unsafe {
            (api.gss_wrap)(&mut minor, self.handle, 0, 0, &input, ptr::null_mut(), &mut output)
        };
        check(api, major, minor).map(|()| output.to_vec())
    }

    /// Verifies the peer's next message.
    pub fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, Error> {
        let (api, mut output, mut minor) = (self.api, Output::new(), 0);
        // SAFETY: The context is live and borrowed exclusively. The null results are optional.
        let major = unsafe {
            (api.gss_unwrap)(
                &mut minor,
                self.handle,
                &Input::of(token),
                &mut output,
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        check(api, major, minor).map(|()| output.to_vec())
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: The handle is live, and this is its only owner. The output is optional.
            unsafe { (self.api.gss_delete_sec_context)(&mut 0, &mut self.handle, ptr::null_mut()) };
        }
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Context")
    }
}

/// A client that has sent its ticket, and waits for the server's proof. It delegates nothing.
pub struct Initiation {
    context: Context,
    credential: Credential,
    server: Name,
}

impl Initiation {
    /// Returns the first token. Asks a KDC, unless the ticket for the server is cached.
    pub fn begin(credential: Credential, server: Name) -> Result<(Self, Vec<u8>), Error> {
        let context = Context { api: credential.api, handle: ptr::null_mut() };
        let mut initiation = Self { context, credential, server };
        let token = initiation.step(&[], CONTINUE_NEEDED)?;
        Ok((initiation, token))
    }

    /// Verifies that the server has the key of the service. Does not block.
    pub fn finish(mut self, proof: &[u8]) -> Result<Context, Error> {
        self.step(proof, 0)?;
        Ok(self.context)
    }

    fn step(&mut self, token: &[u8], expected_status: u32) -> Result<Vec<u8>, Error> {
        let (api, mut output, mut minor) = (self.context.api, Output::new(), 0);
        // SAFETY: The credential and the name are live. The context is null in the first step, and
        // live in the second: a failed step ends the initiation. The other null pointers are for
        // optional arguments and results.
        let major = unsafe {
            (api.gss_init_sec_context)(
                &mut minor,
                self.credential.handle,
                &mut self.context.handle,
                self.server.handle,
                &ffi::KERBEROS,
                MUTUAL | SEQUENCE | INTEGRITY,
                0,
                ptr::null(),
                &Input::of(token),
                ptr::null_mut(),
                &mut output,
                ptr::null_mut(),
                ptr::null_mut(),
            )
        };
        match major {
            _ if major == expected_status => Ok(output.to_vec()),
            0 | CONTINUE_NEEDED => {
                Err(Error::new(ErrorKind::Other, "the server has not proved its identity"))
            }
            _ => Err(Error::of_status(api, major, minor)),
        }
    }
}
