//! Compares who has which permission in two versions of a tenant. Nodes use it for dry runs, and the CLI on its copies.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{
    Clock, Object, ObjectKey, PermissionName, PermissionPattern, RelationName, Subject, TypeName, limit,
};
use portcullis_schema::{CONTAINERS, ChangeKind, Member, Schema, SubjectKind, diff};
use serde::Serialize;

use crate::{
    Budget, Error, EvaluationContext, Snapshot, SubjectQuery, Verdict, check_anyone, check_subjects, subject_candidates,
};

/// The combinations of a subject, a permission and a resource up to which a comparison is always complete.
pub const COMBINATIONS_MAX: usize = 2_000_000;
/// A name that stands for every permission that only a wildcard in a role gives.
pub const ANY_OTHER: &str = "any_other_permission";
/// An id that stands for every object that nothing names. It can have a permission on itself, through `self`.
const ANY_OBJECT: &str = "any_other_object";

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Comparison {
    pub changes: Vec<Change>,
    /// The number of results that depend on a caveat's context in both versions, and so may differ unnoticed.
    pub conditional: usize,
    /// Why some access was not compared.
    pub incomplete: Option<String>,
    /// The kinds of access that the change may affect, and that no check shows now.
    pub not_compared: Vec<String>,
    /// The number of results that were compared.
    #[serde(skip)]
    pub combinations: usize,
}

#[derive(Debug, Serialize)]
pub struct Change {
    pub subject: String,
    pub permission: String,
    pub resource: String,
    pub before: Access,
    pub after: Access,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    /// The check fails, which a caller treats as a denial.
    Error,
    Deny,
    Conditional,
    Allow,
}

/// One version of a tenant.
pub trait Version {
    /// Returns the subjects that may be allowed or excluded, and whether the wildcard is among them.
    fn candidates(&self, query: SubjectQuery<'_>, clock: Clock) -> Result<(Vec<ObjectKey>, bool), String>;
    /// Returns the access of a subject, or else of the wildcard.
    fn access(&self, query: SubjectQuery<'_>, id: Option<&ObjectKey>, clock: Clock) -> Access;
}

impl<S: Snapshot> Version for S {
    fn candidates(&self, query: SubjectQuery<'_>, clock: Clock) -> Result<(Vec<ObjectKey>, bool), String> {
        let budget = Budget { visited: limit::LOOKUP_VISITED_MAX, ..Budget::new(&|| false) };
        match subject_candidates(self, query, EvaluationContext { clock: Some(clock), context: None }, &budget) {
            Ok(found) => Ok((found.ids.to_vec(), found.wildcard)),
            Err(Error::PermissionUnknown { .. }) => Ok((Vec::new(), false)),
            Err(error) => Err(error.to_string()),
        }
    }

    fn access(&self, query: SubjectQuery<'_>, id: Option<&ObjectKey>, clock: Clock) -> Access {
        let context = EvaluationContext { clock: Some(clock), context: None };
        let budget = Budget::new(&|| false);
        let verdict = match id {
            Some(id) => {
                check_subjects(self, query, std::slice::from_ref(id), context, &budget).map(|mut all| all.remove(0))
            }
            None => check_anyone(self, query, context, &budget),
        };
        match verdict {
            Ok(Verdict::Yes) => Access::Allow,
            Ok(Verdict::Conditional(_)) => Access::Conditional,
            Ok(Verdict::No) | Err(Error::PermissionUnknown { .. }) => Access::Deny,
            Err(_) => Access::Error,
        }
    }
}

/// The permissions and the kinds of subject that a comparison ranges over.
#[derive(Debug, Default)]
pub struct Questions {
    pub subject_types: BTreeSet<TypeName>,
    /// The kinds of usersets that are subjects. A token can make anyone their member.
    pub usersets: BTreeSet<(TypeName, RelationName)>,
    pub permissions: BTreeMap<TypeName, BTreeSet<String>>,
}

impl Questions {
    pub fn add_permission(&mut self, of: &TypeName, name: &str) {
        self.permissions.entry(of.clone()).or_default().insert(name.to_owned());
    }

    /// Adds the kind of a subject.
    pub fn add_subject(&mut self, subject: &Subject) {
        match subject {
            Subject::Object(Object { object_type, .. }) | Subject::Wildcard(object_type) => {
                self.subject_types.insert(object_type.clone());
            }
            Subject::Userset { object, relation } => {
                self.usersets.insert((object.object_type.clone(), relation.clone()));
            }
        }
    }

    /// Adds what the entries of a role give.
    pub fn add_patterns<'a>(&mut self, patterns: impl IntoIterator<Item = &'a PermissionPattern>) {
        for pattern in patterns {
            let name = match pattern {
                PermissionPattern::One(one) => one.name.as_str(),
                PermissionPattern::All(_) => ANY_OTHER,
            };
            self.add_permission(pattern.object_type(), name);
        }
    }

    /// Adds the members that a configuration can change. A relation without usersets and caveats is just its relationships.
    pub fn add_schema(&mut self, schema: &Schema) {
        let may_change = |member: &Member<'_>| match member {
            Member::Permission(permission) => permission.name.as_str() != CONTAINERS,
            Member::Relation(relation) => {
                relation.subjects.iter().any(|one| one.caveat.is_some() || matches!(one.kind, SubjectKind::Userset(_)))
            }
        };
        for definition in schema.definitions() {
            for member in definition.members().filter(may_change) {
                self.add_permission(definition.name(), member.name());
            }
        }
    }

    /// Keeps the permissions that depend on what differs between two schemas. Roles and grants must be the same under both.
    ///
    /// `held` has the relations of the usersets that have a grant or a lock. Those, like `containers`, bear on every permission.
    pub fn keep_affected(&mut self, old: &Schema, new: &Schema, held: &BTreeSet<&str>) {
        let mut affected = BTreeSet::new();
        for change in diff(old, new).into_iter().filter(|it| it.takes_access || it.gives_access(old, new)) {
            let (of, name) = match change.kind {
                ChangeKind::RelationAdded(of, name)
                | ChangeKind::RelationRemoved(of, name)
                | ChangeKind::SubjectAdded(of, name, _)
                | ChangeKind::SubjectRemoved(of, name, _) => (of, name.to_string()),
                ChangeKind::PermissionAdded(of, name)
                | ChangeKind::PermissionRemoved(of, name)
                | ChangeKind::PermissionExpressionChanged(of, name) => (of, name.to_string()),
                _ => return,
            };
            let dependents = [old, new].into_iter().filter_map(|schema| schema.dependents(&of, &name)).flatten();
            affected.extend(dependents.map(|it| (it.object_type, it.name.to_string())));
            affected.insert((of, name));
        }
        if affected.iter().any(|(_, name)| name == CONTAINERS || held.contains(name.as_str())) {
            return;
        }
        for (of, names) in &mut self.permissions {
            names.retain(|name| affected.contains(&(of.clone(), name.clone())));
        }
        self.permissions.retain(|_, names| !names.is_empty());
    }

    /// Returns, for each type with a permission, an object that nothing names.
    pub fn unnamed_objects(&self) -> impl Iterator<Item = Object> {
        self.permissions.keys().filter_map(|of| Some(Object { object_type: of.clone(), key: ANY_OBJECT.parse().ok()? }))
    }

    /// Adds the differences on one resource to a comparison.
    pub fn compare(&self, versions: [&dyn Version; 2], resource: &Object, clock: Clock, comparison: &mut Comparison) {
        let names = self.permissions.get(&resource.object_type).into_iter().flatten();
        for permission in names.filter_map(|name| name.parse::<PermissionName>().ok()) {
            // An object can be its own subject, through `self`.
            let own = Some(&resource.object_type).filter(|own| !self.subject_types.contains(own));
            let objects = self.subject_types.iter().chain(own).map(|subject_type| (subject_type, None));
            let usersets = self.usersets.iter().map(|(subject_type, relation)| (subject_type, Some(relation)));
            for (subject_type, subject_relation) in objects.chain(usersets) {
                let query = SubjectQuery { permission: &permission, resource, subject_type, subject_relation };
                comparison.add(versions, query, clock);
            }
        }
    }
}

impl Comparison {
    /// Compares the subjects that either version may allow or exclude. All others are treated like the wildcard.
    fn add(&mut self, versions: [&dyn Version; 2], query: SubjectQuery<'_>, clock: Clock) {
        let mut ids: BTreeSet<Option<ObjectKey>> = BTreeSet::new();
        for version in versions {
            match version.candidates(query, clock) {
                Ok((found, has_wildcard)) => {
                    ids.extend(found.into_iter().map(Some).chain(has_wildcard.then_some(None)));
                }
                Err(error) => {
                    let reason = || format!("`{}#{}` cannot be listed: {error}", query.resource, query.permission);
                    self.incomplete.get_or_insert_with(reason);
                }
            }
        }
        self.combinations += ids.len();
        for id in ids {
            let [before, after] = versions.map(|version| version.access(query, id.as_ref(), clock));
            if before == after {
                self.conditional += usize::from(before == Access::Conditional);
                continue;
            }
            let subject = id.map_or_else(|| Subject::Wildcard(query.subject_type.clone()), |id| query.subject(&id));
            let permission = if query.permission.as_str() == ANY_OTHER { "*" } else { query.permission.as_str() };
            let (subject, resource) = match (subject, query.resource) {
                (subject, resource) if resource.key.as_str() != ANY_OBJECT => {
                    (subject.to_string(), resource.to_string())
                }
                (Subject::Object(_), any) => ("self".to_owned(), format!("{}:*", any.object_type)),
                (Subject::Userset { .. } | Subject::Wildcard(_), _) => continue,
            };
            self.changes.push(Change { subject, permission: permission.to_owned(), resource, before, after });
        }
    }
}

impl Change {
    pub fn is_gain(&self) -> bool {
        self.after > self.before.max(Access::Deny)
    }
}
