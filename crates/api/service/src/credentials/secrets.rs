//! Finds the secrets of an API key, in a time that does not depend on how often it was rotated.

use std::collections::BTreeSet;

use portcullis_identity::api_key::OBJECT_TYPE;
use portcullis_machine::Fact;
use portcullis_model::{Grant, GrantFilter, GrantId, KeyId, Subject, TenantId, limit};
use portcullis_node::{Node, Source, ViewError};

use crate::Error;
use crate::call::CallContext;

/// How many of a key's last secrets a revocation names even if they have ended, so that its retry is the same request.
const NAMED_MAX: usize = 100;
/// How many of a key's secrets are read to find a high number, from which the search for a free one starts.
const SAMPLED_MAX: usize = 16;

/// An API key at one revision.
pub(super) struct Secrets {
    pub(super) source: Source,
    id: KeyId,
    /// The first secret that this shard has. All have its owner and its role.
    pub(super) first: Grant,
    /// The secrets that have not ended, oldest first.
    pub(super) live: Vec<Grant>,
    /// The number of the secret that a rotation would create.
    pub(super) next: usize,
}

impl Secrets {
    pub(super) async fn read(call: &CallContext, id: KeyId) -> Result<Option<Self>, Error> {
        Ok(Self::at(&call.node, call.source(&TenantId::system(), None).await?, id)?)
    }

    /// Makes the call's write depend on there being no further secret.
    pub(super) fn rely_on_no_rotation(&self, call: &CallContext) {
        call.rely_on(&TenantId::system(), Fact::Grant(grant_id(self.id, self.next), None));
    }

    /// Returns the grants to revoke for one secret, or for all if `selected` is 0.
    pub(super) fn to_revoke(&self, node: &Node, selected: usize) -> Result<BTreeSet<GrantId>, ViewError> {
        let (mut ids, numbers) = match selected {
            0 => (
                self.live.iter().map(|grant| grant.id.clone()).collect(),
                self.next.saturating_sub(NAMED_MAX).max(1)..=self.next,
            ),
            number => (BTreeSet::new(), number..=number),
        };
        for number in numbers {
            ids.extend(secret(node, &self.source, self.id, number)?.map(|grant| grant.id));
        }
        Ok(ids)
    }

    fn at(node: &Node, source: Source, id: KeyId) -> Result<Option<Self>, ViewError> {
        let stored = stored_secrets(node, &source, id, SAMPLED_MAX)?;
        let Some(first) = stored.first().cloned() else { return Ok(None) };
        let of_owner = GrantFilter { scope: Some(first.scope.clone()), ..GrantFilter::default() };
        let mut live = Vec::new();
        let mut after = None;
        loop {
            let page = node.reads().grants(
                &source,
                &TenantId::system(),
                &of_owner,
                true,
                after.as_deref(),
                limit::PAGE_MAX,
            )?;
            live.extend(page.found.items.into_iter().filter(|grant| is_secret(grant, id)));
            after = page.found.next;
            if after.is_none() {
                break;
            }
        }
        live.sort_by_key(|grant| number(Some(grant)));
        // A recovered root may lack some secrets that had ended, and their numbers must not return.
        let taken = stored.iter().chain(&live).filter_map(|grant| number(Some(grant))).max().unwrap_or(1);
        let next = next_number(node, &source, id, taken.max(1) as usize)?;
        Ok(Some(Self { source, id, first, live, next }))
    }
}

/// Returns up to `max` secrets of a key in the order of their ids, including ended ones. Number 1 need not be among them: a copy of
/// `system` may lack ended grants, and so may a root that adopted one.
pub(crate) fn stored_secrets(node: &Node, source: &Source, id: KeyId, max: usize) -> Result<Vec<Grant>, ViewError> {
    let all = GrantFilter::default();
    let prefix = format!("{OBJECT_TYPE}.{id}.");
    let page = node.reads().grants(source, &TenantId::system(), &all, false, Some(prefix.as_bytes()), max)?;
    let mut secrets: Vec<Grant> = page.found.items.into_iter().filter(|grant| is_secret(grant, id)).collect();
    // Before 0.3.0, other grants could take ids with this prefix, and they may fill the page.
    if secrets.is_empty() {
        secrets.extend(secret(node, source, id, 1)?);
    }
    Ok(secrets)
}

/// Searches above `taken` for a free number that follows a taken one. The result depends only on which are taken, so a rotation and a
/// revocation agree on it.
fn next_number(node: &Node, source: &Source, id: KeyId, mut taken: usize) -> Result<usize, ViewError> {
    let system = TenantId::system();
    // Before 0.3.0, an access request could take such an id.
    let is_taken = |number| -> Result<bool, ViewError> {
        let id = grant_id(id, number);
        Ok(node.reads().grant(source, &system, &id)?.found.is_some()
            || node.reads().access_request(source, &system, &id)?.found.is_some())
    };
    let mut free = 2 * taken;
    while is_taken(free)? && free < 1 << 31 {
        taken = free;
        free *= 2;
    }
    while free - taken > 1 {
        let middle = usize::midpoint(taken, free);
        if is_taken(middle)? { taken = middle } else { free = middle }
    }
    Ok(free)
}

fn secret(node: &Node, source: &Source, id: KeyId, number: usize) -> Result<Option<Grant>, ViewError> {
    Ok(node
        .reads()
        .grant(source, &TenantId::system(), &grant_id(id, number))?
        .found
        .filter(|grant| is_secret(grant, id)))
}

fn is_secret(grant: &Grant, id: KeyId) -> bool {
    key_of(grant).is_some_and(|key| key == id.to_string())
}

pub(crate) fn grant_id(id: KeyId, secret_number: usize) -> GrantId {
    GrantId::new(&format!("{OBJECT_TYPE}.{id}.{secret_number}"))
        .expect("INVARIANT: letters, digits and dots form a valid grant id")
}

pub(super) fn number(grant: Option<&Grant>) -> Option<u32> {
    grant?.id.as_str().strip_prefix(OBJECT_TYPE)?.rsplit('.').next()?.parse().ok()
}

pub(super) fn key_of(grant: &Grant) -> Option<&str> {
    let Subject::Object(key) = &grant.subject else { return None };
    if key.object_type.as_str() != OBJECT_TYPE {
        return None;
    }
    Some(key.key.as_str().split_once('.')?.0)
}
