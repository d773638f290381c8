//! Snapshots and their metadata, in the form that openraft takes.

use portcullis_storage::codec;
use portcullis_storage::state::{Header, Received, Snapshot};

use crate::convert::{self, ConvertError, log_id};
use crate::log_store::loaded_id;
use crate::peer::{Position, WireMembership};
use crate::types::{SnapshotMeta, StoredMembership};

/// A snapshot as passed to openraft.
pub(crate) enum SnapshotData {
    Built(Snapshot),
    Received(Received),
}

pub(crate) fn meta(header: &Header) -> Result<SnapshotMeta, ConvertError> {
    let last_membership = header.membership.as_deref().map(stored_membership).transpose()?.unwrap_or_default();
    Ok(SnapshotMeta { last_log_id: header.applied().map(loaded_id), last_membership })
}

pub(crate) fn stored_membership(bytes: &[u8]) -> Result<StoredMembership, ConvertError> {
    let (position, wire): (Position, WireMembership) = codec::decode(bytes)?;
    Ok(StoredMembership::new(Some(log_id(position)), convert::membership(wire)?))
}
