//! Extracts the holder's names from a certificate.
//!
//! The TLS library has already verified the chain, validity period and key usage; this module only reads the leaf's
//! names. A certificate with ambiguous names is rejected, because two programs might interpret it differently: a second
//! URI or common name, a duplicate name, control characters, or trailing bytes.

mod pattern;
mod rules;

use portcullis_model::Timestamp;
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate};

pub use rules::{Rules, RulesError, Unmapped};

use crate::Sanitized;
use crate::spiffe::{SpiffeError, SpiffeId};

/// The maximum certificate size in bytes.
const CERTIFICATE_BYTES_MAX: usize = 64 * 1_024;

/// The names in a leaf certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// The SPIFFE ID, if the certificate's only URI name is one.
    pub spiffe: Option<SpiffeId>,
    /// The subject's common name.
    pub common_name: Option<String>,
    /// The DNS names, in lower case and in certificate order.
    pub dns: Vec<String>,
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

/// The reason a certificate is rejected. It must be reissued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("the certificate is not a DER-encoded X.509 certificate: present a version 3 certificate")]
    Malformed,
    #[error("the certificate is {length} bytes long and has trailing bytes or exceeds 65536: present it alone")]
    Length {
        /// The length of the input in bytes.
        length: usize,
    },
    #[error("the subject alternative names of the certificate are malformed: issue it with one list of valid names")]
    AlternativeNames,
    /// The certificate has more than one URI name, which is ambiguous.
    #[error("the certificate has {count} URIs among its names, `{first}` and others: issue it with one")]
    Uris { count: usize, first: Sanitized },
    #[error("the certificate has a malformed SPIFFE id: issue it with a valid one")]
    Spiffe(#[source] SpiffeError),
    /// A workload certificate is allowed to sign other certificates.
    #[error(
        "the certificate of `{id}` can sign other certificates, which a workload certificate must not: present a \
     leaf"
    )]
    Authority { id: SpiffeId },
    #[error("the subject of the certificate has {count} common names: issue it with one")]
    CommonNames { count: usize },
    /// A name is empty or contains unprintable characters.
    #[error(
        "the certificate has the name `{name}`, which is empty or has unprintable characters: issue it with another"
    )]
    Name { name: Sanitized },
}

impl Names {
    /// Parses the names from a DER certificate.
    pub fn of(der: &[u8]) -> Result<Self, CertificateError> {
        if der.len() > CERTIFICATE_BYTES_MAX {
            return Err(CertificateError::Length { length: der.len() });
        }
        let (rest, certificate) = X509Certificate::from_der(der).map_err(|_| CertificateError::Malformed)?;
        if !rest.is_empty() {
            return Err(CertificateError::Length { length: der.len() });
        }
        let (uris, dns) = alternative_names(&certificate)?;
        let spiffe = match uris.as_slice() {
            [uri] if SpiffeId::is_claimed(uri) => Some(uri.parse::<SpiffeId>().map_err(CertificateError::Spiffe)?),
            [] | [_] => None,
            [first, ..] => return Err(CertificateError::Uris { count: uris.len(), first: Sanitized::new(first) }),
        };
        // SPIFFE does not allow a workload's certificate to sign other certificates.
        if let Some(id) = spiffe.as_ref()
            && may_sign(&certificate)
        {
            return Err(CertificateError::Authority { id: id.clone() });
        }
        let time = |time: x509_parser::time::ASN1Time| Timestamp(time.timestamp().saturating_mul(1_000));
        Ok(Self {
            spiffe,
            common_name: common_name(&certificate)?,
            dns,
            not_before: time(certificate.validity().not_before),
            not_after: time(certificate.validity().not_after),
        })
    }
}

/// Returns the URI names and the DNS names.
fn alternative_names<'c>(certificate: &X509Certificate<'c>) -> Result<(Vec<&'c str>, Vec<String>), CertificateError> {
    let mut uris = Vec::new();
    let mut dns = Vec::new();
    let lists = certificate
        .extensions()
        .iter()
        .filter(|extension| extension.oid == x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME);
    for (index, list) in lists.enumerate() {
        let ParsedExtension::SubjectAlternativeName(list) = list.parsed_extension() else {
            return Err(CertificateError::AlternativeNames);
        };
        if index > 0 {
            return Err(CertificateError::AlternativeNames);
        }
        for name in &list.general_names {
            match name {
                GeneralName::URI(uri) => uris.push(*uri),
                GeneralName::DNSName(name) => dns.push(printable(name)?.to_ascii_lowercase()),
                GeneralName::Invalid(..) => return Err(CertificateError::AlternativeNames),
                // No rule maps these name types.
                GeneralName::OtherName(..)
                | GeneralName::RFC822Name(_)
                | GeneralName::X400Address(_)
                | GeneralName::DirectoryName(_)
                | GeneralName::EDIPartyName(_)
                | GeneralName::IPAddress(_)
                | GeneralName::RegisteredID(..) => {}
            }
        }
    }
    Ok((uris, dns))
}

fn common_name(certificate: &X509Certificate<'_>) -> Result<Option<String>, CertificateError> {
    let names: Vec<_> = certificate.subject().iter_common_name().collect();
    match names.as_slice() {
        [] => Ok(None),
        [name] => {
            let name = name.as_str().map_err(|_| CertificateError::Name { name: Sanitized::new("") })?;
            Ok(Some(printable(name)?.to_owned()))
        }
        names => Err(CertificateError::CommonNames { count: names.len() }),
    }
}

fn printable(name: &str) -> Result<&str, CertificateError> {
    let fit = !name.is_empty() && !name.contains(char::is_control);
    if fit { Ok(name) } else { Err(CertificateError::Name { name: Sanitized::new(name) }) }
}

/// Returns whether the certificate can act as a CA. An unparsable extension is treated as if it can.
fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    let authority = certificate.basic_constraints().map_or(true, |found| found.is_some_and(|found| found.value.ca));
    let signs = certificate
        .key_usage()
        .map_or(true, |found| found.is_some_and(|found| found.value.key_cert_sign() || found.value.crl_sign()));
    authority || signs
}
