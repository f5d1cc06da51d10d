//! What nodes need from a control plane: joining, endpoints and the objects of cluster-bootstrap.

mod endpoints;
mod hosted_objects;
mod join;
