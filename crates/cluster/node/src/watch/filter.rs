//! Watch filters.

use std::collections::BTreeSet;

use portcullis_machine::{Effect, Item};
use portcullis_model::{Grant, Relationship, TenantId, TupleFilter, TypeName};
use serde::{Deserialize, Serialize};

/// A watch filter. The default matches every change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchFilter {
    /// The kinds of change to deliver; all if empty.
    pub kinds: BTreeSet<ChangeKind>,
    /// The object types of the relationships, grants and access requests to deliver; all if empty.
    pub types: BTreeSet<TypeName>,
    /// Filters of which a relationship must match one; all relationships match if empty.
    pub relationships: Vec<TupleFilter>,
}

/// The kind of record that a change affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ChangeKind {
    Relationship,
    Grant,
    Role,
    Schema,
    Request,
    /// Locks and deactivations.
    Lock,
    RiskScore,
}

/// Returns the tenant whose watchers an effect should wake.
pub(crate) fn concerned(effect: &Effect) -> Option<&TenantId> {
    effect.item().map(|(tenant, _)| tenant)
}

impl WatchFilter {
    /// Returns whether an effect is delivered to a watcher of `tenant`.
    pub(crate) fn selects(&self, tenant: &TenantId, effect: &Effect) -> bool {
        let Some((_, item)) = effect.item().filter(|(of, _)| *of == tenant) else { return false };
        match item {
            Item::Relationship(relationship, _) => self.selects_relationship(relationship),
            Item::Grant(grant) => self.selects_grant(grant),
            Item::Role(..) | Item::ElevatedOnly => self.has(ChangeKind::Role),
            Item::Schema(_) => self.has(ChangeKind::Schema),
            Item::Request(request) => self.has(ChangeKind::Request) && self.has_type(&request.scope.object_type),
            // A lock on a subject affects objects of every type.
            Item::Lock(..) | Item::Deactivation(..) => self.has(ChangeKind::Lock),
            Item::Risk(..) => self.has(ChangeKind::RiskScore),
            Item::Contract(..) | Item::Alert(_) | Item::Import(_) | Item::TenantDeleted | Item::Moved => false,
        }
    }

    fn selects_relationship(&self, relationship: &Relationship) -> bool {
        self.has(ChangeKind::Relationship)
            && self.has_type(&relationship.resource.object_type)
            && (self.relationships.is_empty() || self.relationships.iter().any(|filter| filter.matches(relationship)))
    }

    fn selects_grant(&self, grant: &Grant) -> bool {
        self.has(ChangeKind::Grant) && self.has_type(&grant.scope.object_type)
    }

    fn has(&self, kind: ChangeKind) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }

    fn has_type(&self, of: &TypeName) -> bool {
        self.types.is_empty() || self.types.contains(of)
    }
}

#[cfg(test)]
mod tests {
    use portcullis_machine::StoredSchema;
    use portcullis_model::{Actor, GrantState, Revision, Role, Timestamp, Verified, Window};

    use super::*;

    fn here() -> TenantId {
        TenantId::default_tenant()
    }

    fn touched(text: &str) -> Effect {
        Effect::put(here(), text.parse().unwrap())
    }

    fn deleted(text: &str) -> Effect {
        Effect::DeleteRelationship { tenant: here(), relationship: text.parse().unwrap() }
    }

    fn unlocked(target: &str) -> Effect {
        Effect::DeleteLock { tenant: here(), id: "l".parse().unwrap(), target: target.parse().unwrap() }
    }

    fn granted(scope: &str) -> Effect {
        let actor = Actor { caller: "user:admin".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed };
        let grant = Grant {
            id: "g".parse().unwrap(),
            subject: "user:a".parse().unwrap(),
            role: "viewer".parse().unwrap(),
            scope: scope.parse().unwrap(),
            window: Window::default(),
            state: GrantState::Active,
            reason: None,
            granted_by: actor,
            granted_at: Timestamp(0),
            created: Revision(1),
            modified: Revision(1),
        };
        Effect::PutGrant { tenant: here(), grant: Box::new(grant) }
    }

    /// Returns named sample effects of the watched kinds.
    fn effects() -> Vec<(&'static str, Effect)> {
        let role = Role {
            id: "viewer".parse().unwrap(),
            permissions: <_>::default(),
            inherits: <_>::default(),
            created: Revision(1),
            modified: Revision(1),
        };
        let schema = StoredSchema { text: String::new(), written: Revision(1) };
        vec![
            ("member", touched("group:eng#member@user:a")),
            ("member ends", touched("group:eng#member@user:a[expiration:2030-01-01T00:00:00Z]")),
            ("parent", deleted("document:plan#parent@folder:q3")),
            ("on document", granted("document:plan")),
            ("on folder", granted("folder:q3")),
            ("role", Effect::PutRole { tenant: here(), role }),
            ("no role", Effect::DeleteRole { tenant: here(), role: "viewer".parse().unwrap() }),
            ("schema", Effect::PutSchema { tenant: here(), schema: Box::new(schema) }),
            ("no lock", unlocked("folder:q3")),
        ]
    }

    fn selected(wanted: &WatchFilter, tenant: &TenantId) -> Vec<&'static str> {
        let selected = effects().into_iter().filter(|(_, effect)| wanted.selects(tenant, effect));
        selected.map(|(name, _)| name).collect()
    }

    #[test]
    fn filters_select_the_matching_effects() {
        let all: Vec<&str> = effects().into_iter().map(|(name, _)| name).collect();
        let kinds =
            |kinds: &[ChangeKind]| WatchFilter { kinds: kinds.iter().copied().collect(), ..WatchFilter::default() };
        let types = |types: &[&str]| WatchFilter {
            types: types.iter().map(|name| name.parse().unwrap()).collect(),
            ..WatchFilter::default()
        };
        let relationships = |filters: &[&str]| WatchFilter {
            relationships: filters.iter().map(|filter| filter.parse().unwrap()).collect(),
            ..WatchFilter::default()
        };
        let both = WatchFilter { kinds: kinds(&[ChangeKind::Grant]).kinds, ..types(&["folder"]) };
        for (wanted, expected) in [
            (WatchFilter::default(), all),
            (kinds(&[ChangeKind::Relationship]), vec!["member", "member ends", "parent"]),
            (kinds(&[ChangeKind::Role, ChangeKind::Schema]), vec!["role", "no role", "schema"]),
            (types(&["document"]), vec!["parent", "on document", "role", "no role", "schema", "no lock"]),
            (types(&["user"]), vec!["role", "no role", "schema", "no lock"]),
            (
                relationships(&["group#member", "folder"]),
                vec!["member", "member ends", "on document", "on folder", "role", "no role", "schema", "no lock"],
            ),
            (both, vec!["on folder"]),
            (kinds(&[ChangeKind::Lock]), vec!["no lock"]),
        ] {
            assert_eq!(selected(&wanted, &here()), expected, "{wanted:?}");
        }
        assert!(
            selected(&WatchFilter::default(), &TenantId::system()).is_empty(),
            "changes of another tenant are not delivered"
        );
    }
}
