//! The name of a node in its certificate.

use std::fmt;
use std::str::FromStr;

use portcullis_model::{ClusterId, NodeId};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

const SCHEME: &str = "spiffe://";
/// The suffix that follows the cluster ID in the trust domain.
const DOMAIN: &str = ".portcullis";
const PATH: &str = "/node/";

/// A node of a cluster, as its certificate names it: `spiffe://CLUSTER.portcullis/node/ID`.
///
/// Source: the SPIFFE ID standard. The trust domain is the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NodeName {
    pub cluster: ClusterId,
    pub node: NodeId,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeNameError {
    #[error("the certificate cannot be read")]
    Certificate,
    #[error("the certificate has {0} URIs: a node certificate must have exactly one")]
    Uris(usize),
    #[error("`{0}` is not a node name: it must have the form `spiffe://CLUSTER.portcullis/node/ID`")]
    Malformed(String),
}

impl NodeName {
    /// Returns the node named in a DER certificate. The signature is not verified.
    pub fn of_certificate(certificate: &[u8]) -> Result<Self, NodeNameError> {
        let (_, certificate) = X509Certificate::from_der(certificate).map_err(|_| NodeNameError::Certificate)?;
        let names = certificate.subject_alternative_name().map_err(|_| NodeNameError::Certificate)?;
        let names = names.map_or_default(|names| names.value.general_names.as_slice());
        let uris: Vec<&str> = names
            .iter()
            .filter_map(|name| match name {
                GeneralName::URI(uri) => Some(*uri),
                _ => None,
            })
            .collect();
        match uris.as_slice() {
            [uri] => uri.parse(),
            uris => Err(NodeNameError::Uris(uris.len())),
        }
    }
}

impl fmt::Display for NodeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}{DOMAIN}{PATH}{}", self.cluster, self.node)
    }
}

impl FromStr for NodeName {
    type Err = NodeNameError;

    fn from_str(text: &str) -> Result<Self, NodeNameError> {
        let parse = || {
            let (cluster, node) = text.strip_prefix(SCHEME)?.split_once(DOMAIN)?;
            let node: u64 = node.strip_prefix(PATH)?.parse().ok()?;
            let name = Self { cluster: cluster.parse().ok()?, node: NodeId(node) };
            // Accept only the canonical form: no leading zeros and no upper case.
            (node > 0 && name.to_string() == text).then_some(name)
        };
        parse().ok_or_else(|| NodeNameError::Malformed(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_canonical_form_is_accepted() {
        let name = NodeName { cluster: ClusterId([0xab; 16]), node: NodeId(7) };
        let text = format!("spiffe://{}.portcullis/node/7", "ab".repeat(16));
        assert_eq!(name.to_string(), text);
        assert_eq!(text.parse(), Ok(name));
        for wrong in [
            String::new(),
            "https://a".to_owned(),
            text.replace("ab", "AB"),
            text.replace("node/7", "node/07"),
            text.replace("node/7", "node/0"),
            text.replace("node/7", "node/"),
            text.replace("node/7", "node/7/x"),
            text.replace("node/7", "client/7"),
            text.replace(".portcullis", ".portcullis.example"),
            format!("{text}?a=b"),
        ] {
            assert_eq!(wrong.parse::<NodeName>(), Err(NodeNameError::Malformed(wrong.clone())));
        }
    }
}
