//! The key layout of the state store, ordered so that each query is a single range scan.
//!
//! A key is `[group][tenant] 0 [tag][parts…]`, where the tag identifies the table. Strings end with a zero byte,
//! which no name can contain, and numbers are big-endian. Global rows use the empty tenant, so each tenant's rows form
//! one range that can be deleted at once.

use std::borrow::Borrow;

use portcullis_model::{GroupId, Object, Revision, Subject, TenantId, Timestamp};

/// The initial capacity of a key, which few keys exceed.
const USUAL_BYTES: usize = 128;
const GROUP_BYTES: usize = 4;
const REVISION_BYTES: usize = 8;
/// The length of the two revisions that end a history key.
pub(super) const LIFETIME_BYTES: usize = 2 * REVISION_BYTES;
pub(super) const HISTORY_TAG: u8 = 0x50;

/// A key under construction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Vec<u8>);

impl Key {
    /// Starts a key in a table of a tenant, or in a global table for `None`.
    pub(super) fn new(group: GroupId, tenant: Option<&TenantId>, tag: u8) -> Self {
        let mut bytes = Vec::with_capacity(USUAL_BYTES);
        bytes.extend_from_slice(&group.0.to_be_bytes());
        bytes.extend_from_slice(tenant.map_or("", TenantId::as_str).as_bytes());
        bytes.push(0);
        bytes.push(tag);
        Self(bytes)
    }

    /// Returns the prefix of every key of a group.
    pub(super) fn group(group: GroupId) -> Self {
        Self(group.0.to_be_bytes().to_vec())
    }

    /// Returns the prefix of every key of a tenant.
    pub fn tenant(group: GroupId, tenant: &TenantId) -> Self {
        let mut key = Self::new(group, Some(tenant), 0);
        key.0.pop();
        key
    }

    /// Appends a string and its terminator.
    #[must_use]
    pub fn text(mut self, text: &str) -> Self {
        self.0.extend_from_slice(text.as_bytes());
        self.0.push(0);
        self
    }

    /// Appends `type:id` and a terminator.
    #[must_use]
    pub(super) fn object(self, object: &Object) -> Self {
        self.beginning(object.object_type.as_str()).beginning(":").text(object.key.as_str())
    }

    /// Appends a subject in its text form, and a terminator.
    #[must_use]
    pub(super) fn subject(self, subject: &Subject) -> Self {
        match subject {
            Subject::Object(object) => self.object(object),
            Subject::Userset { object: Object { object_type, key }, relation } => {
                let object = self.beginning(object_type.as_str()).beginning(":").beginning(key.as_str());
                object.beginning("#").text(relation.as_str())
            }
            Subject::Wildcard(object_type) => self.beginning(object_type.as_str()).text(":*"),
        }
    }

    /// Appends a string without a terminator.
    #[must_use]
    pub fn beginning(mut self, text: &str) -> Self {
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    #[must_use]
    pub fn number(mut self, number: u64) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// Appends a timestamp that sorts in ascending order.
    #[must_use]
    pub fn time(self, time: Timestamp) -> Self {
        self.number(time.0.cast_unsigned() ^ (1 << 63))
    }

    /// Appends bytes that are already encoded.
    #[must_use]
    pub(super) fn bytes(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    /// Returns the history key prefix of all earlier versions of this row, or of all rows with this prefix.
    pub(super) fn history(&self) -> Self {
        let (owner, rest) = self.0.split_at(tag_offset(&self.0));
        let mut bytes = Vec::with_capacity(self.0.len() + 1 + LIFETIME_BYTES);
        bytes.extend_from_slice(owner);
        bytes.push(HISTORY_TAG);
        Self(bytes).bytes(rest)
    }

    /// Returns the history key of the version of this row that was current from `created` until `deleted`.
    pub(super) fn version(&self, created: Revision, deleted: Revision) -> Self {
        self.history().number(created.0).number(deleted.0)
    }

    /// Returns the key of the row that a history key holds a version of.
    pub(super) fn of_version(version: &[u8]) -> Option<Self> {
        let rest = suffix(version);
        let rest = rest.get(..rest.len().checked_sub(LIFETIME_BYTES)?)?;
        Some(Self([&version[..tag_offset(version)], rest].concat()))
    }

    /// Returns the prefix of another table with the same owner as `key`.
    pub(super) fn beside(key: &[u8], tag: u8) -> Self {
        Self(Vec::with_capacity(key.len())).bytes(&key[..tag_offset(key)]).bytes(&[tag])
    }

    pub(super) fn begins_with(&self, beginning: &Self) -> bool {
        self.0.starts_with(&beginning.0)
    }

    pub(super) fn read(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn into_bytes(self) -> Box<[u8]> {
        self.0.into()
    }

    /// Returns the start of a scan of this prefix that resumes after the key suffix `after`.
    pub(super) fn first_after(&self, after: Option<&[u8]>) -> Vec<u8> {
        after.map_or_else(|| self.0.clone(), |after| [&self.0, after, &[0]].concat())
    }

    /// Returns the smallest byte string that is greater than every key with this prefix.
    pub fn end_of_prefix(&self) -> Vec<u8> {
        let mut end = self.0.clone();
        while let Some(last) = end.last_mut() {
            if *last < u8::MAX {
                *last += 1;
                return end;
            }
            end.pop();
        }
        end
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

/// The key space of one group.
#[derive(Clone, Copy, Debug)]
pub struct Keys {
    pub group: GroupId,
}

pub(super) fn tag(key: &[u8]) -> Option<u8> {
    key.get(tag_offset(key)).copied()
}

/// Returns the part of a key that follows the group, the tenant and the tag.
pub(super) fn suffix(key: &[u8]) -> &[u8] {
    key.get(tag_offset(key) + 1..).unwrap_or_default()
}

/// Returns the tenant in a key, which is empty for a global row.
pub(super) fn tenant_text(key: &[u8]) -> &[u8] {
    let rest = key.get(GROUP_BYTES..).unwrap_or_default();
    rest.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn tag_offset(key: &[u8]) -> usize {
    GROUP_BYTES + tenant_text(key).len() + 1
}

/// Returns the revisions at which a history row's version was created and replaced, from the end of its key.
pub(super) fn lifetime(key: &[u8]) -> Option<(Revision, Revision)> {
    let (rest, deleted) = key.split_last_chunk::<REVISION_BYTES>()?;
    let (_, created) = rest.split_last_chunk::<REVISION_BYTES>()?;
    Some((Revision(u64::from_be_bytes(*created)), Revision(u64::from_be_bytes(*deleted))))
}

/// Returns the strings that follow the first `skip` bytes of a key, in order.
pub(super) fn texts(key: &[u8], skip: usize) -> Vec<&str> {
    let tail = key.get(skip..).unwrap_or_default();
    let parts = tail.split(|byte| *byte == 0).filter(|part| !part.is_empty());
    parts.filter_map(|part| std::str::from_utf8(part).ok()).collect()
}
