//! The kinds of calls that get their own connections to a member. No I/O.

use bytes::Bytes;

use crate::grpc::{self, RangeRequest};

const KIB: u32 = 1024;
const MIB: u32 = 1024 * KIB;

/// A kind of call. Small calls would wait behind large responses on a shared connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// The proxy's probes, and kube-apiserver's health checks. Their packets are small, so they still pass
    /// with a wrong MTU (`docs/design/api-servers.md#storage`).
    Health,
    /// Writes, and reads of one key.
    Objects,
    /// Reads of a range of keys.
    Lists,
    /// Calls that never end by themselves, and that the client resumes.
    Watches,
}

/// How many bytes a member may send before the API server has taken them.
pub(crate) struct Windows {
    /// For one call. It limits the memory for a stalled reader, and a call's bytes per round trip.
    pub(crate) call: u32,
    /// For all calls of a connection. It is a multiple of `call`, so that a stalled reader stalls no other.
    pub(crate) connection: u32,
}

impl Lane {
    /// The lanes that carry the work of the API server.
    pub(crate) const WORKING: [Self; 3] = [Self::Objects, Self::Lists, Self::Watches];

    /// Returns whether the client of `method` keeps sending messages.
    pub(crate) fn is_endless(method: &str) -> bool {
        [grpc::WATCH, grpc::LEASE_KEEP_ALIVE].contains(&method)
    }

    /// Returns the lane of a call that has the one message `request`.
    pub(crate) fn of(method: &str, request: &Bytes, health_key: &str) -> Self {
        if method == grpc::RANGE_STREAM {
            return Self::Lists;
        }
        if method != grpc::RANGE {
            return Self::Objects;
        }

        match grpc::decode::<RangeRequest>(request) {
            Some(range) if !range.range_end.is_empty() => Self::Lists,
            Some(range) if range.key == health_key => Self::Health,
            _ => Self::Objects,
        }
    }

    pub(crate) fn windows(self) -> Windows {
        match self {
            Self::Health | Self::Watches => Windows { call: 256 * KIB, connection: 8 * MIB },
            Self::Objects | Self::Lists => Windows { call: 512 * KIB, connection: 16 * MIB },
        }
    }
}
