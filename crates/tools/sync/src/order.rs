//! The order of updates in which no revision on the way allows what neither end state allows.
//!
//! Updates that fit in one write are atomic. Otherwise, those that only take access come first, so checks allow at most what the old
//! state does. Those that only give access come last, so checks allow at most what the new state does. The rest lead from one case to
//! the other, and must be one write. A run that stops after any write has therefore done no harm, and can be planned again.

use std::collections::BTreeMap;

use portcullis_client::{Client, v1};
use portcullis_machine::Impact;
use portcullis_machine::command::Update;
use portcullis_model::{Subject, limit};
use portcullis_wire::Message;
use v1::relationship_update::Operation;

/// Room for the tenant and the idempotency key, which the client adds to a request.
pub const ENVELOPE_BYTES: usize = 512;
/// The limits of a call without options.
pub const BATCH: Limit = Limit { updates: limit::UPDATES_MAX, bytes: limit::MESSAGE_BYTES_MAX - ENVELOPE_BYTES };

/// The limits of a write.
#[derive(Clone, Copy)]
pub struct Limit {
    pub updates: usize,
    pub bytes: usize,
}

/// Returns the impact of each update.
pub async fn classify(client: &Client, updates: &[Update]) -> Result<Vec<Impact>, portcullis_client::Error> {
    let mut impacts = Vec::new();
    for batch in BATCH.split(updates, 0..updates.len()) {
        let given = batch.iter().map(|at| wire_update(&updates[*at])).collect();
        let answer =
            client.classify_updates(v1::ClassifyUpdatesRequest { tenant: String::new(), updates: given }).await?;
        impacts.extend((0..batch.len()).map(|at| match answer.impacts.get(at).map(|it| v1::Impact::try_from(*it)) {
            Some(Ok(v1::Impact::None)) => Impact::None,
            Some(Ok(v1::Impact::Gives)) => Impact::Gives,
            Some(Ok(v1::Impact::Takes)) => Impact::Takes,
            Some(Ok(v1::Impact::Both | v1::Impact::Unspecified) | Err(_)) | None => Impact::Both,
        }));
    }
    Ok(impacts)
}

pub fn lacks_room(error: &portcullis_client::Error) -> bool {
    matches!(error.reason(), "QUOTA_EXCEEDED" | "DISK_RESERVE")
}

/// Groups the positions of updates by their subjects.
pub fn by_subject<'a>(updates: impl IntoIterator<Item = (usize, &'a Update)>) -> Vec<Vec<usize>> {
    let mut groups: BTreeMap<&Subject, Vec<usize>> = BTreeMap::new();
    for (at, update) in updates {
        groups.entry(&update.relationship().subject).or_default().push(at);
    }
    groups.into_values().collect()
}

impl Limit {
    /// Fills as few writes as possible with the updates at these positions.
    pub fn split(self, updates: &[Update], positions: impl IntoIterator<Item = usize>) -> Vec<Vec<usize>> {
        self.pack(positions.into_iter().map(|at| vec![at]), |at| updates.get(at))
    }

    /// Like [`Self::split`], and keeps each group of positions in one write.
    pub fn pack<'a>(
        self,
        groups: impl IntoIterator<Item = Vec<usize>>,
        update_at: impl Fn(usize) -> Option<&'a Update>,
    ) -> Vec<Vec<usize>> {
        let mut writes: Vec<Vec<usize>> = Vec::new();
        let mut used = 0;
        for group in groups {
            let updates = group.iter().filter_map(|at| update_at(*at)).map(wire_update).collect();
            let bytes = v1::WriteRelationshipsRequest { updates, ..Default::default() }.encoded_len();
            used += bytes;
            match writes.last_mut() {
                Some(last) if last.len() + group.len() <= self.updates && used <= self.bytes => last.extend(group),
                Some(_) | None => {
                    writes.push(group);
                    used = bytes;
                }
            }
        }
        writes
    }
}

pub fn wire_update(update: &Update) -> v1::RelationshipUpdate {
    let (operation, relationship) = match update {
        Update::Create(relationship) => (Operation::Create, relationship.to_string()),
        Update::CreateQualified(tuple) | Update::CreateIfAbsent(tuple) => (Operation::Create, tuple.to_string()),
        Update::Touch(relationship) => (Operation::Touch, relationship.to_string()),
        Update::TouchQualified(tuple) => (Operation::Touch, tuple.to_string()),
        Update::Delete(relationship) => (Operation::Delete, relationship.to_string()),
    };
    v1::RelationshipUpdate { operation: operation.into(), relationship }
}
