//! The data that kube-apiserver stores in etcd, and whether a control plane can use it
//! (`docs/design/backup.md#data-checks`). No I/O.
//!
//! [`KeySpace`] interprets keys, and [`StoredValue`] interprets values. Every way to replace etcd's data
//! collects an [`Inventory`] of the new data, and passes it to [`check()`].

mod check;
mod inventory;
mod keys;
mod node_ports;
pub mod objects;
#[cfg(test)]
mod tests;
mod value;

pub use check::{Expected, Objection, Objections, check};
pub use inventory::Inventory;
pub use keys::{KeySpace, Resource, SECRETS, is_encrypted_resource, printable};
pub use node_ports::NodePorts;
pub use value::{StoredValue, stored_service_subnet};
