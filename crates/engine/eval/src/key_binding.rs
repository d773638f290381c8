//! API key bindings: the owner that a key acts for.
//!
//! A key is the subject of a grant. The grant's scope is the owner, and its role limits the use of the key: the key
//! allows only permissions that the role lists and the owner holds. Keys therefore expire and are revoked like any
//! other grant.

use portcullis_model::{Clock, Object, Permission, Timestamp};

use crate::bounds::Bounds;
use crate::conditions::before;
use crate::joined::deactivated;
use crate::snapshot::{NodeKey, Snapshot};

/// The binding of an API key to its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyBinding {
    /// The owner that the key acts for.
    pub of: Object,
    /// Whether the key is valid.
    pub counts: Bounds,
    /// The expiry time, if any.
    pub end: Option<Timestamp>,
    /// Whether the key's role includes the requested permission.
    pub serves: Bounds,
}

/// Returns the owner of `key` and whether the key may be used for `purpose`, or `None` if the key has no grant.
pub fn key_binding<S: Snapshot>(snapshot: &S, key: &Object, purpose: &Permission, clock: Clock) -> Option<KeyBinding> {
    let deactivated = deactivated(snapshot, key, Some(clock));
    let key = NodeKey::object(snapshot.object(key)?);
    // Each key has one grant. If there were more, the first by scope name would apply.
    let row = snapshot.grants_of(key).min_by_key(|row| snapshot.name(NodeKey::object(row.scope)))?;
    let locked = snapshot.locks([key, key]).fold(deactivated, |locked, row| locked.or(row.certainty));
    Some(KeyBinding {
        of: snapshot.name(NodeKey::object(row.scope)).parse().ok()?,
        counts: row.certainty.and(before(row.end, Some(clock))).without(locked),
        end: row.end,
        serves: snapshot.holds(row.role, &purpose.object_type, &purpose.name),
    })
}
