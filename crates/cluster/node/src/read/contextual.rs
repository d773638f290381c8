//! Applies the contextual relationships of a call, as part of the overlay.
//!
//! They are validated against the schema of the state that is evaluated, so a concurrent schema change cannot let an
//! invalid one through. A caller's invalid relationship is an error. One that an adapter derived is uncertain instead:
//! counting it could bypass a caveat or an exclusion of the schema, and dropping it could escape an exclusion or a lock.

use std::sync::{Arc, Mutex, PoisonError};

use portcullis_eval::{Program, Snapshot};
use portcullis_machine::command::check_storable;
use portcullis_model::{Contextual, Relationship};
use portcullis_schema::Schema;
use portcullis_storage::resident::TenantOverlay;
use portcullis_storage::state::Stored;

use crate::read::check::CheckError;

/// The maximum size of the relationships as text, which must fit into one line of the decision log.
const BYTES_MAX: usize = 512 * 1_024;

/// The overlay that was last built in one read context. The checks of a batch share it.
#[derive(Default)]
pub(crate) struct OverlayCache(Mutex<Option<(Contextual, Arc<TenantOverlay>)>>);

impl OverlayCache {
    /// Like [`overlay`]. `tenant` must be the same in every call.
    #[inline]
    pub(crate) fn overlay(
        &self,
        tenant: (Stored<'_>, Option<&TenantOverlay>),
        contextual: &Contextual,
    ) -> Result<Option<Arc<TenantOverlay>>, CheckError> {
        if contextual.is_empty() { Ok(None) } else { self.build(tenant, contextual) }
    }

    fn build(
        &self,
        tenant: (Stored<'_>, Option<&TenantOverlay>),
        contextual: &Contextual,
    ) -> Result<Option<Arc<TenantOverlay>>, CheckError> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.as_ref().is_none_or(|(known, _)| known != contextual) {
            *last = overlay(tenant, contextual)?.map(|built| (contextual.clone(), Arc::new(built)));
        }
        Ok(last.as_ref().map(|(_, built)| Arc::clone(built)))
    }
}

/// Returns the pending-write overlay extended by the contextual relationships, or `None` if there are none.
pub(crate) fn overlay(
    (stored, pending): (Stored<'_>, Option<&TenantOverlay>),
    contextual: &Contextual,
) -> Result<Option<TenantOverlay>, CheckError> {
    if contextual.is_empty() {
        return Ok(None);
    }
    let index = stored.index();
    let relationships = contextual.as_slice();
    let pinned = |id| index.model(Some(id)).map(|(_, model)| model).ok_or_else(|| CheckError::ModelMissing(id.clone()));
    let pinned = contextual.model().map(pinned).transpose()?;
    let schema = pinned.map(AsRef::as_ref).or(index.program()).map(Program::schema);
    if relationships.len() > Contextual::MAX
        && relationships.iter().map(|one| one.to_string().len()).sum::<usize>() > BYTES_MAX
    {
        let problem = format!("the contextual relationships exceed {BYTES_MAX} bytes: supply fewer groups");
        return Err(CheckError::Contextual(problem));
    }
    let mut overlay = pending.cloned().unwrap_or_default();
    if let Some(model) = pinned {
        overlay.pin(model);
    }
    if contextual.is_derived() {
        overlay.mark_derived();
    }
    for tuple in contextual.tuples() {
        let relationship = &tuple.relationship;
        // No expression can refer to such a relationship, so it only places a resource in a scope.
        if contextual.is_derived() && schema.is_some_and(|schema| !defines(schema, relationship)) {
            overlay.add_contextual(index, &tuple, true);
            continue;
        }
        match check_storable(schema, &tuple) {
            Err(refusal) if !contextual.is_derived() => {
                let problem = format!("the contextual relationship `{relationship}` is invalid: {refusal}");
                return Err(CheckError::Contextual(problem));
            }
            checked => overlay.add_contextual(index, &tuple, checked.is_ok()),
        }
    }
    Ok(Some(overlay))
}

fn defines(schema: &Schema, relationship: &Relationship) -> bool {
    let definition = schema.definition(&relationship.resource.object_type);
    definition.is_some_and(|definition| definition.member(relationship.relation.as_str()).is_some())
}

#[cfg(test)]
mod tests {
    use portcullis_eval::{self as eval, Bounds, Budget, EvaluationContext, Query};
    use portcullis_machine::{Touch, WriteSet};
    use portcullis_model::TenantId;
    use portcullis_storage::resident::{IndexedSnapshot, PendingOverlay, Resident};

    use super::*;

    const SCHEMA: &str = "definition user {} definition group { relation member: user }
        definition note { relation reader: group#member relation banned: user permission read = reader - banned }";

    #[test]
    fn contextual_relationships_are_certain_and_pending_writes_stay_uncertain() {
        let (tenant, mut resident) = (TenantId::default_tenant(), Resident::default());
        resident.put_tenant(&tenant);
        resident.put_schema(&tenant, &portcullis_schema::compile(SCHEMA).unwrap());
        for row in ["note:n#reader@group:g#member", "group:g#member@user:bob"] {
            resident.put_tuple(&tenant, &row.parse().unwrap());
        }
        let index = &**resident.tenant(&tenant).unwrap();
        let touches = |rows: &[&str]| -> Vec<Touch> {
            rows.iter().map(|row| Touch::Relationship(tenant.clone(), row.parse().unwrap())).collect()
        };
        for (user, may_add, may_remove, expected) in [
            ("user:ann", &[][..], &[][..], Bounds::YES),
            ("user:ann", &["group:g#member@user:ann"], &[], Bounds::YES),
            ("user:bob", &[], &["group:g#member@user:bob"], Bounds::YES),
            ("user:ann", &[], &["note:n#reader@group:g#member"], Bounds::MAYBE),
            ("user:ann", &["note:n#banned@user:ann"], &[], Bounds::MAYBE),
            ("user:ann", &["note:n#banned@user:cat"], &[], Bounds::YES),
        ] {
            let writes = WriteSet { may_add: touches(may_add), may_remove: touches(may_remove) };
            let pending = PendingOverlay::new(&resident, &tenant, std::iter::once(Some(&writes)));
            let contextual = Contextual::new([format!("group:g#member@{user}").parse().unwrap()]);
            let both = overlay((Stored::Resident(index), pending.in_tenant()), &contextual).unwrap().unwrap();
            let (subject, permission, resource) =
                (user.parse().unwrap(), "read".parse().unwrap(), "note:n".parse().unwrap());
            let query = Query { subject: &subject, permission: &permission, resource: &resource };
            let (snapshot, is_late) = (index.with_overlay(&both), || false);
            let outcome = eval::check(&snapshot, query, EvaluationContext::default(), &Budget::new(&is_late));
            assert_eq!(outcome.unwrap().bounds, expected, "{user} {may_add:?} {may_remove:?}");
        }
    }

    /// Returns whether `user:ann` certainly has `get` on `doc:d`, as a member of `group:g` and below `site:s`.
    fn allows(definitions: &str, rows: &[String]) -> bool {
        let (tenant, mut resident) = (TenantId::default_tenant(), Resident::default());
        resident.put_tenant(&tenant);
        let schema = format!("caveat c(n int) {{ n > 0 }} definition user {{}} definition bot {{}} {definitions}");
        resident.put_schema(&tenant, &portcullis_schema::compile(&schema).unwrap());
        for row in rows {
            resident.put_tuple(&tenant, &row.parse().unwrap());
        }
        let index = &**resident.tenant(&tenant).unwrap();
        let derived = ["group:g#member@user:ann", "doc:d#parent@site:s"].map(|row| row.parse().unwrap());
        let overlay = overlay((Stored::Resident(index), None), &Contextual::derived(derived)).unwrap().unwrap();
        let (subject, permission, resource) =
            ("user:ann".parse().unwrap(), "get".parse().unwrap(), "doc:d".parse().unwrap());
        let query = Query { subject: &subject, permission: &permission, resource: &resource };
        let (snapshot, is_late) = (index.with_overlay(&overlay), || false);
        eval::check(&snapshot, query, EvaluationContext::default(), &Budget::new(&is_late)).unwrap().bounds.lower
    }

    #[test]
    fn a_derived_relationship_that_the_schema_disallows_only_restricts() {
        let others = "definition site { relation banned: user } definition doc { relation parent: bot | doc
            relation reader: user | group#member relation banned: group#member
            permission get = (reader - banned) - parent->banned }";
        let direct = || "doc:d#reader@user:ann".to_owned();
        // A wide list is joined from the subject's side.
        let wide = (0..2_000).map(|nth| format!("doc:d#banned@group:other{nth}#member"));
        let wide: Vec<_> = wide.chain([direct(), "doc:d#banned@group:g#member".to_owned()]).collect();
        for member in
            ["relation member: bot", "relation member: user with c", "relation own: user permission member = own"]
        {
            let schema = format!("definition group {{ {member} }} {others}");
            assert!(allows(&schema, &[direct()]), "{member}");
            assert!(!allows(&schema, &["doc:d#reader@group:g#member".to_owned()]), "{member}");
            assert!(!allows(&schema, &[direct(), "doc:d#banned@group:g#member".to_owned()]), "{member}");
            assert!(!allows(&schema, &[direct(), "site:s#banned@user:ann".to_owned()]), "{member}");
            assert!(!allows(&schema, &wide) && allows(&schema, &wide[..=2_000]), "{member}");
        }
    }
}
