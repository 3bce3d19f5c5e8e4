//! The HTTP server of monitoring, the schema registry and the console. It reads and bounds each
//! request, refuses foreign `Host` and `Origin` headers, and passes the rest to a [`Handler`].

pub mod monitoring;
mod text_format;

mod hosts;
mod request;
mod response;
mod server;
mod stall;

pub use hosts::Hosts;
pub use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
pub use hyper::{Method, StatusCode};
pub use request::{Credentials, HttpRequest, Parameters};
pub use response::{BodySender, HttpResponse, PeerGone};
pub use server::{Handler, ServerOptions, serve};

#[cfg(test)]
mod tests;
