//! Makes etcd's volumes follow `etcd.storage` (`docs/design/etcd.md#new-volumes`).
//!
//! A Job gives the StatefulSet its new claim template with [`replace_template`]. [`Template::fit`] then says
//! what each claim needs. etcd's leader [expands](expand_claims) or replaces the claims, and the status
//! shows their [problems](Template::problems).

mod expand;
mod fit;
mod problems;
mod quantity;
mod replace;
#[cfg(test)]
mod tests;

pub use expand::{MemberClaim, expand_claims};
pub use fit::{Change, Fit, Storage, Template};
pub use replace::{ReplaceError, Request, replace_template};
