//! Keeps a mistyped secret out of usage errors. No I/O.

use std::ffi::OsStr;

use clap::builder::TypedValueParser;
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, Error};

/// Wraps a flag's parser so that its error does not repeat the value, which clap does by default.
/// Use it where an operator may pass a private key or a password by mistake.
#[derive(Debug, Clone, Copy)]
pub struct Unquoted<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for Unquoted<P> {
    type Value = P::Value;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<P::Value, Error> {
        self.0.parse_ref(command, flag, value).map_err(|mut error| {
            error.insert(ContextKind::InvalidValue, ContextValue::String("(hidden)".to_owned()));
            error
        })
    }
}
