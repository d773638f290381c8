//! Copies distinguished names into a certificate byte for byte.
//!
//! Verifiers find a certificate's issuer by comparing encoded names. rcgen models a name as a map, which cannot hold a repeated
//! attribute (`DC=com, DC=example`) or a multi-valued component. So rcgen builds the certificate with placeholders, and this module
//! replaces them and signs the result.

use rcgen::{Error, KeyPair, SigningKey};

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;
/// The positions of the names among the fields of a version 3 `TBSCertificate` (RFC 5280, section 4.1).
const ISSUER: usize = 3;
const SUBJECT: usize = 5;

/// Returns `draft`, which `keys` signed, with these encoded names and a new signature. `None` keeps the subject.
pub(super) fn replace(draft: &[u8], issuer: &[u8], subject: Option<&[u8]>, keys: &KeyPair) -> Result<Vec<u8>, Error> {
    let parts = fields(draft).ok_or(Error::CouldNotParseCertificate)?;
    let [body, algorithm, _signature] = parts[..] else { return Err(Error::CouldNotParseCertificate) };
    let mut body = fields(body).filter(|body| body.len() > SUBJECT).ok_or(Error::CouldNotParseCertificate)?;
    body[ISSUER] = issuer;
    if let Some(subject) = subject {
        body[SUBJECT] = subject;
    }
    let body = encode(SEQUENCE, &body);
    // A bit string starts with its number of unused bits.
    let signature = encode(BIT_STRING, &[&[0], &keys.sign(&body)?]);
    Ok(encode(SEQUENCE, &[&body, algorithm, &signature]))
}

/// Splits a DER sequence into its encoded elements.
fn fields(sequence: &[u8]) -> Option<Vec<&[u8]>> {
    let (header, length) = lengths(sequence)?;
    let mut rest = sequence.get(header..header + length)?;
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let (header, length) = lengths(rest)?;
        let (field, after) = rest.split_at_checked(header + length)?;
        fields.push(field);
        rest = after;
    }
    Some(fields)
}

/// Returns the lengths of an element's header and content.
fn lengths(element: &[u8]) -> Option<(usize, usize)> {
    let first = usize::from(*element.get(1)?);
    let Some(digits) = first.checked_sub(0x80) else { return Some((2, first)) };
    let length = element.get(2..2 + digits)?.iter().fold(0, |length, digit| (length << 8) | usize::from(*digit));
    Some((2 + digits, length))
}

fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let mut length: Vec<u8> = content.len().to_be_bytes().into_iter().skip_while(|digit| *digit == 0).collect();
    if content.is_empty() || content.len() >= 0x80 {
        let digits = u8::try_from(length.len()).expect("INVARIANT: a length has at most eight bytes");
        length.insert(0, if digits == 0 { 0 } else { 0x80 | digits });
    }
    [&[tag], length.as_slice(), &content].concat()
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use portcullis_model::{ClusterId, NodeId};
    use rcgen::{BasicConstraints, CertificateParams, IsCa};

    use super::*;
    use crate::{NodeCredentials, pem, tls};

    #[test]
    fn an_authority_with_a_repeated_attribute_issues_valid_certificates() {
        let domain_component = |text: &str| {
            let oid = b"\x06\x0a\x09\x92\x26\x89\x93\xf2\x2c\x64\x01\x19";
            encode(0x31, &[&encode(SEQUENCE, &[oid, &encode(0x16, &[text.as_bytes()])])])
        };
        // The lengths cross the limits of the short and the one-byte form.
        for length in [7, 127, 128, 256] {
            let name = encode(SEQUENCE, &[&domain_component("com"), &domain_component(&"a".repeat(length))]);
            let (mut params, keys) = (CertificateParams::default(), KeyPair::generate().unwrap());
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let authority = replace(params.self_signed(&keys).unwrap().der(), &name, Some(&name), &keys).unwrap();
            let own = pem(&authority) + &keys.serialize_pem();
            let node = NodeCredentials::found(ClusterId([1; 16]), NodeId(1), &[], Some(&own), SystemTime::now());
            assert!(tls::is_signed_by(&[authority.into()], &node.unwrap().certificate.into(), &[]), "{length}");
        }
    }
}
