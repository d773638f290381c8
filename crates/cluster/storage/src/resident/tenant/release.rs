//! Frees the IDs and keys of objects that nothing refers to, so that memory follows live data.
//!
//! A key means something only within one version of the index. Older versions keep their own copy of a freed ID.
//!
//! INVARIANT: every part of [`TenantIndex`] that stores an object key is consulted in `is_referenced`. Otherwise its
//! row would pass to the next object that gets the key.

use portcullis_eval::{NodeKey, ObjectKey, RelationKey};

use super::TenantIndex;

impl TenantIndex {
    /// Frees the objects at the two ends of a removed row, which may be the same object.
    pub(super) fn release_both(&mut self, one: ObjectKey, other: ObjectKey) {
        self.release(one);
        if other != one {
            self.release(other);
        }
    }

    /// Frees an object unless a row still refers to it.
    pub(super) fn release(&mut self, object: ObjectKey) {
        if !self.is_referenced(object) {
            self.ids.remove(object.0, self.links.type_of(object));
            self.links.vacate(object);
        }
    }

    fn is_referenced(&self, object: ObjectKey) -> bool {
        let object_type = self.links.type_of(object);
        let kinds = (object_type, RelationKey::NONE)..=(object_type, RelationKey(u32::MAX));
        let mut usersets = self.granted_usersets.range(kinds).map(|(&(_, relation), _)| NodeKey { relation, object });
        !self.links.is_isolated(object, self.names.relations_end())
            || self.grants_on.contains_key(&object)
            || self.grants_of.contains_key(&NodeKey::object(object))
            || usersets.any(|userset| self.grants_of.contains_key(&userset))
            || self.locks.targets(object)
            || self.wildcards.get(&object_type) == Some(&object)
    }
}

#[cfg(test)]
mod tests {
    use portcullis_eval::{Snapshot, script};
    use portcullis_model::{GrantState, Relationship, Timestamp};

    use super::*;

    const ENDED: GrantState = GrantState::Ended { at: Timestamp(1) };

    fn relationship(text: &str) -> Relationship {
        text.parse().unwrap()
    }

    fn put_grant(index: &mut TenantIndex, [subject, scope]: [&str; 2], state: GrantState) {
        index.put_grant(&script::grant(["grant", subject, "viewer", scope], None, state).unwrap());
    }

    fn knows(index: &TenantIndex, object: &str) -> bool {
        index.object(&object.parse().unwrap()).is_some()
    }

    #[test]
    fn memory_does_not_grow_with_deleted_ids() {
        let (mut index, mut sizes) = (TenantIndex::default(), Vec::new());
        index.put_tuple(&relationship("group:eng#member@user:ann").into());
        for round in 0..20 {
            let rows = (0..100).map(|n| relationship(&format!("group:g{round}-{n}#member@user:u{round}-{n}")));
            rows.clone().for_each(|row| index.put_tuple(&row.into()));
            rows.for_each(|row| index.delete_relationship(&row));
            let names = [format!("team:t{round}#member"), format!("document:d{round}")];
            put_grant(&mut index, [&names[0], &names[1]], GrantState::Active);
            put_grant(&mut index, [&names[0], &names[1]], ENDED);
            sizes.push((index.bytes_estimate(), index.objects_end()));
        }
        assert_eq!(sizes.first(), sizes.last());
        assert!(knows(&index, "user:ann") && !knows(&index, "user:u19-0") && !knows(&index, "team:t19"));
    }

    #[test]
    fn an_object_stays_while_any_row_refers_to_it() {
        let edge = relationship("group:eng#member@group:eng#admin");
        for names in [["group:eng", "document:a"], ["group:eng#member", "document:a"], ["user:ann", "group:eng"]] {
            let mut index = TenantIndex::default();
            put_grant(&mut index, names, GrantState::Active);
            index.put_tuple(&edge.clone().into());
            index.delete_relationship(&edge);
            assert!(knows(&index, "group:eng"), "{names:?}");
            index.put_tuple(&edge.clone().into());
            put_grant(&mut index, names, ENDED);
            let before = index.clone();
            index.delete_relationship(&edge);
            assert!(knows(&before, "group:eng") && !knows(&index, "group:eng"), "{names:?}");
        }
    }

    #[test]
    fn a_lock_does_not_pass_to_the_next_object() {
        let (mut index, edge) = (TenantIndex::default(), relationship("group:eng#member@user:ann"));
        let lock = script::lock("lock", "user:ann", &[]).unwrap();
        index.put_tuple(&edge.clone().into());
        index.put_lock(&lock);
        index.delete_relationship(&edge);
        index.put_tuple(&relationship("group:ops#member@user:bob").into());
        let targets = index.locks([NodeKey::FIRST, NodeKey::LAST]).map(|row| index.name(row.target).to_string());
        assert_eq!(targets.collect::<Vec<_>>(), ["user:ann"]);
        index.delete_lock(&lock.id);
        assert!(!knows(&index, "user:ann"));
    }

    #[test]
    fn a_hint_never_changes_the_key_of_an_object() {
        let mut index = TenantIndex::default();
        for text in ["doc:a#reader@user:a", "doc:b#reader@user:*", "doc:gone#reader@user:a"] {
            index.put_tuple(&text.parse().unwrap());
        }
        index.delete_relationship(&relationship("doc:gone#reader@user:a"));
        for text in ["doc:a", "user:a", "doc:b", "user:b", "doc:gone", "other:a"] {
            let object = text.parse().unwrap();
            for hint in (0..20).chain([u32::MAX]).map(ObjectKey) {
                assert_eq!(index.object_with_hint(&object, hint), index.object(&object), "{text} at {hint:?}");
            }
        }
    }
}
