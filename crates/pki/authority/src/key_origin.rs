//! Where the keys of a control plane came from, if they were not generated. No I/O.

use std::fmt;

/// The stored text of [`KeyOrigin::Import`].
pub(crate) const IMPORTED: &str = "import";
/// The stored text of [`KeyOrigin::ImportWithSnapshot`].
const IMPORTED_WITH_SNAPSHOT: &str = "import with snapshot";

/// The origin of keys. The manifest stores it as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyOrigin<'a> {
    /// The operator provided the keys for a new cluster.
    Import,
    /// The operator provided the keys of a cluster whose snapshot is imported too.
    ImportWithSnapshot,
    /// The keys come from a backup. Contains the description of the restore.
    Restore(&'a str),
}

impl<'a> KeyOrigin<'a> {
    /// The inverse of [`Self::as_str`].
    pub(crate) fn parse(text: &'a str) -> Self {
        match text {
            IMPORTED => Self::Import,
            IMPORTED_WITH_SNAPSHOT => Self::ImportWithSnapshot,
            request => Self::Restore(request),
        }
    }

    /// The text in the manifest.
    pub(crate) fn as_str(self) -> &'a str {
        match self {
            Self::Import => IMPORTED,
            Self::ImportWithSnapshot => IMPORTED_WITH_SNAPSHOT,
            Self::Restore(request) => request,
        }
    }

    /// Whether the keys belong to existing data, so that etcd must not start empty.
    pub(crate) fn has_data(self) -> bool {
        self != Self::Import
    }
}

impl fmt::Display for KeyOrigin<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Import | Self::ImportWithSnapshot => formatter.write_str(self.as_str()),
            Self::Restore(request) => write!(formatter, "restore of {request}"),
        }
    }
}

/// Whether keys of the `stored` origin satisfy a request for `wanted`. An import with a snapshot also
/// satisfies a plain import, because the operator may stop awaiting the snapshot once it has arrived.
pub(crate) fn is_same_origin(stored: &str, wanted: &str) -> bool {
    match (KeyOrigin::parse(stored), KeyOrigin::parse(wanted)) {
        (KeyOrigin::ImportWithSnapshot, KeyOrigin::Import) => true,
        (stored, wanted) => stored == wanted,
    }
}
