//! The value of a flag that is remembered, or the word `none`, which takes back what is remembered. Pure.
//! Refuses to know what the value means.

use std::str::FromStr;

/// What was given: a value, or none for `none`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrNone<T>(pub Option<T>);

impl<T: FromStr> FromStr for OrNone<T> {
    type Err = T::Err;

    fn from_str(text: &str) -> Result<Self, T::Err> {
        if text == "none" { Ok(Self(None)) } else { text.parse().map(|value| Self(Some(value))) }
    }
}
