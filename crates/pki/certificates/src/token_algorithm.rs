//! The signature algorithms of `ServiceAccount` tokens. No I/O.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::UnknownName;

/// The algorithm with which tokens are signed. kube-apiserver derives it from the type of the key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum TokenAlgorithm {
    /// ECDSA with P-256.
    #[default]
    Es256,
    /// RSA with 2048 bits. Some clouds' workload identity accepts nothing else.
    Rs256,
}

impl TokenAlgorithm {
    const ALL: [Self; 2] = [Self::Es256, Self::Rs256];

    /// The name in a token's `alg` header.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Es256 => "ES256",
            Self::Rs256 => "RS256",
        }
    }
}

impl FromStr for TokenAlgorithm {
    type Err = UnknownName;

    fn from_str(name: &str) -> Result<Self, UnknownName> {
        Self::ALL.into_iter().find(|known| known.name() == name).ok_or_else(|| UnknownName {
            kind: "token algorithm",
            name: name.to_owned(),
            known: Self::ALL.map(Self::name).join(", "),
        })
    }
}

impl fmt::Display for TokenAlgorithm {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
