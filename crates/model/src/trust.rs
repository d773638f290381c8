//! The trust configuration of a cluster: the certificate authorities for its nodes, and the join tokens for new ones.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER_PERMISSIVE;
use serde::{Deserialize, Serialize};

pub use crate::name::JoinTokenId;
use crate::{NameError, NodeId, Timestamp};

/// The ALPN name that a client offers beside `h2` to get the node certificate, even if the operator provides another for clients.
pub const NODE_CERTIFICATE_ALPN: &[u8] = b"portcullis-node-certificate";

/// The SHA-256 digest of a certificate, written in hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fingerprint(pub [u8; 32]);

/// A certificate authority that signs node certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateAuthority {
    /// The fingerprint of the certificate.
    pub fingerprint: Fingerprint,
    /// The certificate, in DER.
    pub certificate: Vec<u8>,
    /// The certificate cross-signed by the previous authority, so that nodes that know only the previous one also trust
    /// this one. Empty for the first authority.
    pub cross_certificate: Vec<u8>,
    /// The private key, encrypted with the cluster key that every node stores next to its data.
    pub sealed_key: Vec<u8>,
}

/// A token that allows one node to join. Only the recipient of the token knows its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The SHA-256 digest of the secret.
    pub proof: [u8; 32],
    /// The expiry time.
    pub expires: Timestamp,
    /// The node that has used the token. No other node can use it.
    pub used_by: Option<NodeId>,
}

/// The trust bundle and join tokens of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustBundle {
    /// The trusted certificate authorities, at most [`limit::AUTHORITIES_MAX`](crate::limit::AUTHORITIES_MAX). The last
    /// one signs new certificates. Empty if nodes do not authenticate each other.
    pub authorities: Vec<CertificateAuthority>,
    /// The join tokens that have not been revoked or cleaned up.
    pub join_tokens: BTreeMap<JoinTokenId, JoinToken>,
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HEXLOWER_PERMISSIVE.encode_write(&self.0, f)
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl FromStr for Fingerprint {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let malformed =
            || NameError::Malformed { kind: "fingerprint", value: text.to_owned(), expected: "64 hexadecimal digits" };
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| malformed())?;
        bytes.try_into().map(Self).map_err(|_| malformed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_64_digits() {
        let text = "00ff".repeat(16);
        assert_eq!(text.parse::<Fingerprint>().unwrap().to_string(), text);
        for wrong in ["", "00", &"0".repeat(63), &"g".repeat(64), &"é".repeat(32)] {
            assert!(wrong.parse::<Fingerprint>().is_err(), "{wrong}");
        }
    }
}
