//! Lookup cursors.
//!
//! Applications pass cursors through browsers. An ordinary one gives only results that a check allows now, so a forged one gains no
//! access, and a checksum suffices. That of a historical lookup gives the past, and is authenticated.

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use portcullis_model::{Clock, ConsistencyToken, GroupId, ObjectKey, Revision, TenantId, Timestamp};
use ring::hmac;
use sha2::{Digest, Sha256};

use super::LookupQuery;

/// A position in a lookup's results, with the lookup's version and evaluation time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub(super) token: ConsistencyToken,
    pub(super) now: Clock,
    pub(super) after: ObjectKey,
    /// Whether the lookup began at an exact revision or time.
    pub(super) is_historical: bool,
}

/// Authenticates the cursors of historical lookups. It must be the same on every node.
#[derive(Clone)]
pub struct CursorKey(hmac::Key);

impl CursorKey {
    /// Creates a key from a secret that has no other use.
    pub fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CursorError {
    #[error("`{0}` is not a cursor: pass the cursor from an earlier response unchanged")]
    Malformed(String),
    #[error(
        "`{0}` is a cursor of another lookup, or was modified: use it with the same tenant, query and context \
         as the request that returned it"
    )]
    OfAnother(String),
}

/// The formats, one of which is the first byte of a cursor.
const ORDINARY: u8 = 1;
const HISTORICAL: u8 = 2;
/// Format, group, revision, reading and error of the clock.
const HEAD_BYTES: usize = 1 + 4 + 8 + 8 + 8;
const SUM_BYTES: usize = 8;
const TAG_BYTES: usize = 32;

impl Cursor {
    /// Parses a cursor that a lookup with the same query returned.
    pub fn parse(text: &str, tenant: &TenantId, sought: &LookupQuery, key: &CursorKey) -> Result<Self, CursorError> {
        let malformed = || CursorError::Malformed(text.to_owned());
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| malformed())?;
        let (head, rest) = bytes.split_at_checked(HEAD_BYTES).ok_or_else(malformed)?;
        let binding = binding(tenant, sought);
        let (after, is_valid) = match (head[0], rest.split_last_chunk(), rest.split_last_chunk::<TAG_BYTES>()) {
            (ORDINARY, Some((after, given)), _) => (after, sum(head, after, &binding) == *given),
            (HISTORICAL, _, Some((after, tag))) => {
                (after, hmac::verify(&key.0, &signed(head, after, &binding), tag).is_ok())
            }
            _ => return Err(malformed()),
        };
        if !is_valid {
            return Err(CursorError::OfAnother(text.to_owned()));
        }
        let after =
            std::str::from_utf8(after).ok().and_then(|after| ObjectKey::new(after).ok()).ok_or_else(malformed)?;
        let number = |at: usize| {
            let bytes = head[at..at + 8].try_into().expect("INVARIANT: the head has its length");
            u64::from_be_bytes(bytes)
        };
        let group = u32::from_be_bytes(head[1..5].try_into().expect("INVARIANT: the head has its length"));
        Ok(Self {
            token: ConsistencyToken { group: GroupId(group), revision: Revision(number(5)) },
            now: Clock { reading: Timestamp(number(13).cast_signed()), error_ms: number(21) },
            after,
            is_historical: head[0] == HISTORICAL,
        })
    }
}

/// Encodes a cursor, which is historical if there is a key. `authzed.api.v1` has one for every result, so this avoids
/// formatting.
pub(super) fn text(
    token: ConsistencyToken,
    now: Clock,
    after: &ObjectKey,
    binding: &str,
    key: Option<&CursorKey>,
) -> String {
    let mut head = [if key.is_some() { HISTORICAL } else { ORDINARY }; HEAD_BYTES];
    let after = after.as_str().as_bytes();
    head[1..5].copy_from_slice(&token.group.0.to_be_bytes());
    head[5..13].copy_from_slice(&token.revision.0.to_be_bytes());
    head[13..21].copy_from_slice(&now.reading.0.to_be_bytes());
    head[21..].copy_from_slice(&now.error_ms.to_be_bytes());
    let sum = sum(&head, after, binding);
    let tag = key.map(|key| hmac::sign(&key.0, &signed(&head, after, binding)));
    HEXLOWER.encode(&[&head[..], after, tag.as_ref().map_or(&sum[..], AsRef::as_ref)].concat())
}

/// Returns the authenticated bytes. The separator keeps the end of an id from passing as the start of a tenant's name.
fn signed(head: &[u8], after: &[u8], binding: &str) -> Vec<u8> {
    [head, after, b"\0", binding.as_bytes()].concat()
}

/// Computes the checksum that binds a cursor to its query.
fn sum(head: &[u8], after: &[u8], binding: &str) -> [u8; SUM_BYTES] {
    let digest = Sha256::new().chain_update(head).chain_update(after).chain_update(binding);
    *digest.finalize().first_chunk().expect("INVARIANT: a digest is longer")
}

/// Returns the text by which the checksum of a cursor covers its tenant and query.
pub(super) fn binding(tenant: &TenantId, sought: &LookupQuery) -> String {
    let question = match sought {
        LookupQuery::Resources { subject, permission, object_type, within, context, .. } => {
            let within = within.as_ref().map_or_default(|scope| format!(" within {scope}"));
            format!("resources {subject} {permission} {object_type}{within} {context}")
        }
        LookupQuery::Subjects { permission, resource, subject_type, subject_relation, context, .. } => {
            let relation = subject_relation.as_ref().map_or_default(|relation| format!("#{relation}"));
            format!("subjects {permission} {resource} {subject_type}{relation} {context}")
        }
    };
    let relationships = sought.contextual().tuples().map(|tuple| tuple.to_string());
    let model = sought.contextual().model().map(ToString::to_string);
    [tenant.to_string(), question].into_iter().chain(relationships).chain(model).collect::<Vec<_>>().join("\0")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sought(subject: &str) -> LookupQuery {
        LookupQuery::Resources {
            subject: subject.parse().unwrap(),
            permission: "view".parse().unwrap(),
            object_type: "document".parse().unwrap(),
            within: None,
            context: "{}".parse().unwrap(),
            contextual: portcullis_model::Contextual::default(),
        }
    }

    #[test]
    fn cursors_have_a_stable_encoding_and_are_bound_to_their_query() {
        let cursor = Cursor {
            token: ConsistencyToken { group: GroupId(1), revision: Revision(7) },
            now: Clock { reading: Timestamp(-2), error_ms: 250 },
            after: "plan".parse().unwrap(),
            is_historical: false,
        };
        let key = CursorKey::new(b"secret");
        let (tenant, own) = (TenantId::default_tenant(), sought("user:a"));
        let text = text(cursor.token, cursor.now, &cursor.after, &binding(&tenant, &own), None);
        assert_eq!(
            text,
            "01000000010000000000000007fffffffffffffffe00000000000000fa706c616e".to_owned()
                + &text[text.len() - 2 * SUM_BYTES..]
        );
        assert_eq!(Cursor::parse(&text.to_uppercase(), &tenant, &own, &key), Ok(cursor.clone()));
        assert_eq!(Cursor::parse(&text, &tenant, &own, &key), Ok(cursor));
        let changed = text.replacen("0000000007", "0000000008", 1);
        for (text, tenant, sought) in
            [(&text, &TenantId::system(), &own), (&text, &tenant, &sought("user:b")), (&changed, &tenant, &own)]
        {
            assert_eq!(Cursor::parse(text, tenant, sought, &key), Err(CursorError::OfAnother(text.clone())));
        }
        // Changing any byte invalidates the cursor.
        for at in (0..text.len()).step_by(2) {
            for other in ["00", "01", "7f", "ff"] {
                let forged = format!("{}{other}{}", &text[..at], &text[at + 2..]);
                assert!(forged == text || Cursor::parse(&forged, &tenant, &own, &key).is_err(), "{forged}");
            }
            assert!(Cursor::parse(&text[..at], &tenant, &own, &key).is_err(), "{at}");
        }
        for bad in ["", "01", "é1", "0g", "02000000", &text[2..], &text.replacen("01", "02", 1)] {
            assert!(Cursor::parse(bad, &tenant, &own, &key).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_historical_cursor_needs_the_key() {
        let at = (
            ConsistencyToken { group: GroupId(1), revision: Revision(7) },
            Clock { reading: Timestamp(2), error_ms: 0 },
        );
        let (tenant, query, key) = (TenantId::default_tenant(), sought("user:a"), CursorKey::new(b"secret"));
        let issue = |key| text(at.0, at.1, &"plan".parse().unwrap(), &binding(&tenant, &query), Some(key));
        assert!(Cursor::parse(&issue(&key), &tenant, &query, &key).unwrap().is_historical);
        let guess = CursorKey::new(b"guess");
        for forged in [issue(&guess), issue(&key).replacen("0000000007", "0000000006", 1)] {
            assert_eq!(Cursor::parse(&forged, &tenant, &query, &key), Err(CursorError::OfAnother(forged.clone())));
        }
    }
}
