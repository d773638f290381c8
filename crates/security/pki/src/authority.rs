//! The certificate authority (CA) that signs node certificates.

mod names;

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use portcullis_model::{CertificateAuthority, ClusterId, Fingerprint};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SerialNumber,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

use crate::cluster_key::random;
use crate::{ClusterKey, NodeName, OpenError, Validity};

/// The validity period of a CA certificate.
const AUTHORITY_VALID: Duration = Duration::from_hours(10 * 365 * 24);
/// The validity period of a node certificate. It is renewed when half of the period remains.
pub const NODE_VALID: Duration = Duration::from_hours(30 * 24);
/// How far a certificate's start time is backdated to tolerate clock skew.
const BACKDATED: Duration = Duration::from_hours(1);

#[derive(Debug, thiserror::Error)]
pub enum SignError {
    #[error("cannot decrypt the private key of the certificate authority: {0}")]
    Sealed(#[from] OpenError),
    #[error("invalid certificate authority: {0}; give its certificate and its private key in one PEM file")]
    Authority(&'static str),
    /// The signing request, a key or a parameter is invalid.
    #[error("cannot issue the certificate: {0}")]
    Unsound(#[from] rcgen::Error),
    /// The supplied CA cannot sign certificates that nodes and clients accept.
    #[error("the certificate authority cannot be used: {0}")]
    Unusable(&'static str),
}

/// Returns the fingerprint of a DER certificate.
pub fn fingerprint(certificate: &[u8]) -> Fingerprint {
    Fingerprint(Sha256::digest(certificate).into())
}

/// Returns the SHA-256 of the public key in a DER-encoded PKCS#10 signing request.
pub fn applicant(request: &[u8]) -> Result<[u8; 32], SignError> {
    let request = CertificateSigningRequestParams::from_der(&request.into())?;
    Ok(Sha256::digest(rcgen::PublicKeyData::der_bytes(&request.public_key)).into())
}

/// Creates a CA for a cluster. The previous CA, if any, cross-signs it, so that nodes that know only that one trust it
/// too.
pub fn found(
    cluster: ClusterId,
    key: &ClusterKey,
    before: Option<&CertificateAuthority>,
    now: SystemTime,
) -> Result<CertificateAuthority, SignError> {
    let keys = KeyPair::generate()?;
    let suffix: [u8; 4] = random();
    let mut params = CertificateParams::default();
    let name = format!("Portcullis authority {:08x} of {cluster}", u32::from_be_bytes(suffix));
    params.distinguished_name.push(DnType::CommonName, name);
    // Path length 1 lets it cross-sign its successor, which signs node certificates.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    valid(&mut params, now, AUTHORITY_VALID);
    let certificate = params.self_signed(&keys)?.der().to_vec();
    let cross_certificate = match before {
        Some(before) => Signer::new(before, key, cluster)?.cross_sign(&certificate, &keys)?,
        None => Vec::new(),
    };
    let sealed_key = key.seal(cluster, keys.serialized_der());
    Ok(CertificateAuthority { fingerprint: fingerprint(&certificate), certificate, cross_certificate, sealed_key })
}

/// Creates a CA before its cluster exists. Returns its certificate and its private key in PEM, which [`take`] imports.
pub fn generate_pem(now: SystemTime) -> Result<(String, String), SignError> {
    let cluster = ClusterId(random());
    let key = ClusterKey::generate();
    let authority = found(cluster, &key, None, now)?;
    let keys = KeyPair::try_from(key.open(cluster, &authority.sealed_key)?.as_slice())?;
    Ok((crate::pem(&authority.certificate), keys.serialize_pem()))
}

/// Imports an existing CA from its certificate and private key in PEM.
pub fn take(pem: &str, cluster: ClusterId, key: &ClusterKey) -> Result<CertificateAuthority, SignError> {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes());
    let certificate = certificate.map_err(|_| SignError::Authority("there is no certificate"))?.to_vec();
    let parsed = parse(&certificate)?;
    if !parsed.basic_constraints().ok().flatten().is_some_and(|constraints| constraints.value.ca) {
        return Err(SignError::Authority("the certificate is not a CA certificate"));
    }
    let private = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes());
    let private = private.map_err(|_| SignError::Authority("there is no private key in PKCS#8"))?;
    let keys = KeyPair::try_from(&private)?;
    if parsed.public_key().raw != keys.subject_public_key_info() {
        return Err(SignError::Authority("the private key belongs to another certificate"));
    }
    let sealed_key = key.seal(cluster, keys.serialized_der());
    Ok(CertificateAuthority {
        fingerprint: fingerprint(&certificate),
        certificate,
        cross_certificate: Vec::new(),
        sealed_key,
    })
}

/// Like [`take`], for a running cluster, which must not adopt a CA that would cut its nodes off. The previous CA, if any,
/// cross-signs it.
pub fn import(
    pem: &str,
    cluster: ClusterId,
    key: &ClusterKey,
    before: Option<&CertificateAuthority>,
    now: SystemTime,
) -> Result<CertificateAuthority, SignError> {
    let mut authority = take(pem, cluster, key)?;
    let Signer { certificate, keys } = Signer::new(&authority, key, cluster)?;
    if !Validity::of(&authority.certificate).is_some_and(|validity| (validity.begins..validity.ends).contains(&now)) {
        return Err(SignError::Unusable("its certificate has expired or is not valid yet"));
    }
    if certificate.key_usage().ok().flatten().is_some_and(|usage| !usage.value.key_cert_sign()) {
        return Err(SignError::Unusable("its key usage lacks `keyCertSign`"));
    }
    if !matches!(certificate.name_constraints(), Ok(None)) {
        return Err(SignError::Unusable(
            "it has name constraints, which may exclude a node: use one without, or let it issue a certificate for \
             `tls-cert-file`",
        ));
    }
    let cross = before.map(|before| Signer::new(before, key, cluster)?.cross_sign(&authority.certificate, &keys));
    authority.cross_certificate = cross.transpose()?.unwrap_or_default();
    Ok(authority)
}

/// Returns whether a DER certificate names the subject of another as its issuer. The signature is not verified.
pub(crate) fn names_issuer(certificate: &[u8], issuer: &[u8]) -> bool {
    match (parse(certificate), parse(issuer)) {
        (Ok(certificate), Ok(issuer)) => certificate.issuer().as_raw() == issuer.subject().as_raw(),
        _ => false,
    }
}

/// Issues a node certificate for a DER-encoded PKCS#10 request, and returns it in DER. Only the request's public key is
/// used. `hosts` are the names and addresses at which clients reach the node.
pub fn issue(
    authority: &CertificateAuthority,
    key: &ClusterKey,
    name: NodeName,
    hosts: &[String],
    request: &[u8],
    now: SystemTime,
) -> Result<Vec<u8>, SignError> {
    let signer = Signer::new(authority, key, name.cluster)?;
    let request = CertificateSigningRequestParams::from_der(&request.into())?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, format!("node {}", name.node));
    params.subject_alt_names = vec![SanType::URI(name.to_string().try_into()?)];
    for host in hosts {
        params.subject_alt_names.push(match host.parse::<IpAddr>() {
            Ok(address) => SanType::IpAddress(address),
            Err(_) => SanType::DnsName(host.as_str().try_into()?),
        });
    }
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    valid(&mut params, now, NODE_VALID);
    signer.sign(params, &request.public_key, None)
}

/// A CA with its decrypted private key.
struct Signer<'a> {
    certificate: X509Certificate<'a>,
    keys: KeyPair,
}

impl<'a> Signer<'a> {
    fn new(authority: &'a CertificateAuthority, key: &ClusterKey, cluster: ClusterId) -> Result<Self, SignError> {
        let private = key.open(cluster, &authority.sealed_key)?;
        Ok(Self { certificate: parse(&authority.certificate)?, keys: KeyPair::try_from(private.as_slice())? })
    }

    /// Certifies the name and the key of another CA.
    fn cross_sign(&self, successor: &[u8], keys: &KeyPair) -> Result<Vec<u8>, SignError> {
        let successor = parse(successor)?;
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.key_identifier_method = key_id(&successor);
        params.not_before = successor.validity().not_before.to_datetime();
        params.not_after = successor.validity().not_after.to_datetime();
        self.sign(params, keys, Some(successor.subject().as_raw()))
    }

    /// Signs a certificate. `subject` is an encoded name that replaces the one in `params`.
    fn sign(
        &self,
        mut params: CertificateParams,
        public_key: &impl PublicKeyData,
        subject: Option<&[u8]>,
    ) -> Result<Vec<u8>, SignError> {
        params.use_authority_key_identifier_extension = true;
        // By default it depends only on the public key, which a renewal keeps.
        params.serial_number = Some(SerialNumber::from_slice(&random::<16>()));
        let mut own = CertificateParams::default();
        own.key_identifier_method = key_id(&self.certificate);
        let draft = params.signed_by(public_key, &Issuer::new(own, &self.keys))?;
        Ok(names::replace(draft.der(), self.certificate.subject().as_raw(), subject, &self.keys)?)
    }
}

fn parse(certificate: &[u8]) -> Result<X509Certificate<'_>, SignError> {
    let parsed = X509Certificate::from_der(certificate);
    Ok(parsed.map_err(|_| SignError::Authority("the certificate is malformed"))?.1)
}

/// Returns how the certificates that a CA signs identify its key.
fn key_id(authority: &X509Certificate<'_>) -> KeyIdMethod {
    let own = authority.iter_extensions().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(KeyIdMethod::PreSpecified(id.0.to_vec())),
        _ => None,
    });
    own.unwrap_or(KeyIdMethod::Sha256)
}

fn valid(params: &mut CertificateParams, now: SystemTime, lasting: Duration) {
    params.not_before = (now - BACKDATED).into();
    params.not_after = (now + lasting).into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_imported_authority_can_sign_and_an_invalid_one_is_rejected() {
        let (cluster, key) = (ClusterId([1; 16]), ClusterKey::generate());
        let authority = |is_ca| {
            let mut params = CertificateParams::default();
            params.is_ca = is_ca;
            let keys = KeyPair::generate().unwrap();
            (params.self_signed(&keys).unwrap().pem(), keys.serialize_pem())
        };
        let (certificate, private) = authority(IsCa::Ca(BasicConstraints::Unconstrained));
        let given = take(&format!("{certificate}{private}"), cluster, &key).unwrap();
        assert!(Signer::new(&given, &key, cluster).is_ok());
        let (leaf, of_leaf) = authority(IsCa::NoCa);
        for (pem, says) in [
            (private.clone(), "there is no certificate"),
            (certificate.clone(), "there is no private key"),
            (format!("{certificate}{of_leaf}"), "belongs to another certificate"),
            (format!("{leaf}{of_leaf}"), "is not a CA certificate"),
        ] {
            let refused = take(&pem, cluster, &key).unwrap_err().to_string();
            assert!(refused.contains(says) && !refused.contains("BEGIN"), "{refused}");
        }
    }
}
