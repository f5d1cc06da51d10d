//! An HTTP/1.1 server with optional TLS and limits on connections, time and body size.
//!
//! A handler receives a complete request and returns a complete response. Routing and
//! authentication are up to the handler.

mod body;
mod serve;
mod slots;

pub use serve::{Limits, Request, Response, TlsSource, respond, serve};
