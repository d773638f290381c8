//! Compares who has which permission in two versions of a tenant, with the evaluator that answers checks.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_eval::{
    Budget, Error, EvaluationContext, SubjectQuery, Verdict, check_anyone, check_subjects, subject_candidates,
};
use portcullis_machine::import::Record;
use portcullis_model::{
    Clock, Object, ObjectKey, PermissionName, PermissionPattern, RelationName, Subject, Timestamp, TypeName, limit,
};
use portcullis_schema::{Member, SubjectKind, compile};
use portcullis_storage::resident::TenantIndex;
use serde::Serialize;

use super::Configuration;
use crate::command::tenant_copy::COPIED_MAX;

/// The most combinations of a subject, a permission and a resource that are compared.
pub(super) const COMBINATIONS_MAX: usize = 2_000_000;
/// A name that stands for every permission that only a wildcard in a role gives.
pub(in crate::command) const ANY_OTHER: &str = "any_other_permission";
/// An id that stands for every object that nothing names. It can have a permission on itself, through `self`.
const ANY_OBJECT: &str = "any_other_object";

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::command) struct Comparison {
    pub(in crate::command) changes: Vec<Change>,
    /// The number of results that depend on a caveat's context in both versions, and so may differ unnoticed.
    pub(in crate::command) conditional: usize,
    /// Why some access was not compared.
    pub(in crate::command) incomplete: Option<String>,
    /// The kinds of access that the change may affect, and that no stored data shows.
    pub(in crate::command) not_compared: Vec<&'static str>,
}

#[derive(Debug, Serialize)]
pub(in crate::command) struct Change {
    pub(in crate::command) subject: String,
    pub(in crate::command) permission: String,
    pub(in crate::command) resource: String,
    pub(in crate::command) before: Access,
    pub(in crate::command) after: Access,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(in crate::command) enum Access {
    /// The check fails, which a caller treats as a denial.
    Error,
    Deny,
    Conditional,
    Allow,
}

/// The objects and permissions that a comparison ranges over.
#[derive(Default)]
pub(in crate::command) struct Universe {
    objects: BTreeSet<Object>,
    subject_types: BTreeSet<TypeName>,
    /// The kinds of usersets that are subjects. A token can make anyone their member.
    usersets: BTreeSet<(TypeName, RelationName)>,
    permissions: BTreeMap<TypeName, BTreeSet<String>>,
}

impl Comparison {
    pub(super) fn too_large() -> Self {
        let reason = format!("the tenant has more than {COPIED_MAX} relationships, grants and restrictions");
        Self { incomplete: Some(reason), ..Self::default() }
    }
}

impl Universe {
    #[expect(clippy::wildcard_enum_match_arm, reason = "only relationships and grants give access")]
    pub(super) fn new(records: &[Record], configurations: [&Configuration; 2]) -> Self {
        let mut universe = Self::default();
        for record in records {
            match record {
                Record::Relationship(tuple) => universe.add(&tuple.relationship.resource, &tuple.relationship.subject),
                Record::Grant(record) => universe.add(&record.grant.scope, &record.grant.subject),
                _ => {}
            }
        }
        for configuration in configurations {
            universe.add_permissions(configuration);
        }
        universe
    }

    /// Covers all the access that a tenant's records give, plain relations included.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only roles and the schema name permissions")]
    pub(in crate::command) fn of_records(records: &[Record]) -> Self {
        let mut universe = Self::new(records, [&Configuration::default(); 2]);
        for record in records {
            match record {
                Record::Role(role, _) => universe.add_patterns(&role.permissions),
                Record::Schema(written) => {
                    let Ok(schema) = compile(&written.text) else { continue };
                    let is_access = |(of, name): &(&TypeName, &str)| {
                        *name != portcullis_schema::CONTAINERS && !schema.is_container(of, name)
                    };
                    for (of, name) in schema.access_members().filter(is_access) {
                        universe.permissions.entry(of.clone()).or_default().insert(name.to_owned());
                    }
                }
                _ => {}
            }
        }
        universe
    }

    pub(super) fn add(&mut self, resource: &Object, subject: &Subject) {
        self.objects.insert(resource.clone());
        match subject {
            Subject::Wildcard(object_type) => _ = self.subject_types.insert(object_type.clone()),
            Subject::Userset { object, relation } => {
                self.usersets.insert((object.object_type.clone(), relation.clone()));
                self.objects.insert(object.clone());
            }
            Subject::Object(object) => {
                self.subject_types.insert(object.object_type.clone());
                self.objects.insert(object.clone());
            }
        }
    }

    fn add_patterns<'a>(&mut self, patterns: impl IntoIterator<Item = &'a PermissionPattern>) {
        for pattern in patterns {
            let name = match pattern {
                PermissionPattern::One(one) => one.name.as_str(),
                PermissionPattern::All(_) => ANY_OTHER,
            };
            self.permissions.entry(pattern.object_type().clone()).or_default().insert(name.to_owned());
        }
    }

    fn add_permissions(&mut self, configuration: &Configuration) {
        self.add_patterns(configuration.roles.values().flat_map(|role| &role.permissions));
        let Some(schema) = configuration.schema.as_ref().and_then(|text| compile(text).ok()) else { return };
        // A relation without usersets and caveats is just its relationships, which no configuration changes.
        let may_change = |member: &Member<'_>| match member {
            Member::Permission(permission) => permission.name.as_str() != portcullis_schema::CONTAINERS,
            Member::Relation(relation) => {
                relation.subjects.iter().any(|one| one.caveat.is_some() || matches!(one.kind, SubjectKind::Userset(_)))
            }
        };
        for definition in schema.definitions() {
            let names = definition.members().filter(may_change).map(|member| member.name().to_owned());
            self.permissions.entry(definition.name().clone()).or_default().extend(names);
            self.objects.extend(ANY_OBJECT.parse().map(|key| Object { object_type: definition.name().clone(), key }));
        }
    }

    pub(in crate::command) fn compare(&self, versions: [&TenantIndex; 2], now: Timestamp) -> Comparison {
        let context = EvaluationContext { clock: Some(Clock { reading: now, error_ms: 0 }), context: None };
        let mut comparer = Comparer { versions, context, combinations: 0, comparison: Comparison::default() };
        for resource in &self.objects {
            let names = self.permissions.get(&resource.object_type).into_iter().flatten();
            for permission in names.filter_map(|name| name.parse::<PermissionName>().ok()) {
                // An object can be its own subject, through `self`.
                let own = Some(&resource.object_type).filter(|own| !self.subject_types.contains(own));
                let objects = self.subject_types.iter().chain(own).map(|subject_type| (subject_type, None));
                let usersets = self.usersets.iter().map(|(subject_type, relation)| (subject_type, Some(relation)));
                for (subject_type, subject_relation) in objects.chain(usersets) {
                    comparer.add(SubjectQuery { permission: &permission, resource, subject_type, subject_relation });
                }
                if comparer.combinations > COMBINATIONS_MAX {
                    let reason = format!("it stopped at `{resource}`, after {COMBINATIONS_MAX} combinations");
                    return Comparison { incomplete: Some(reason), ..comparer.comparison };
                }
            }
        }
        comparer.comparison
    }
}

struct Comparer<'a> {
    versions: [&'a TenantIndex; 2],
    context: EvaluationContext<'a>,
    combinations: usize,
    comparison: Comparison,
}

impl Comparer<'_> {
    /// Compares the subjects that either version may allow or exclude. All others are treated like the wildcard.
    fn add(&mut self, query: SubjectQuery<'_>) {
        let context = self.context;
        let budget = Budget::new(&|| false);
        let listing = Budget { visited: limit::LOOKUP_VISITED_MAX, ..budget };
        let mut ids: BTreeSet<ObjectKey> = BTreeSet::new();
        let mut has_wildcard = false;
        for version in self.versions {
            match subject_candidates(version, query, context, &listing) {
                Ok(found) => {
                    ids.extend(found.ids.to_vec());
                    has_wildcard |= found.wildcard;
                }
                Err(Error::PermissionUnknown { .. }) => {}
                Err(error) => {
                    let reason = || format!("`{}#{}` cannot be listed: {error}", query.resource, query.permission);
                    self.comparison.incomplete.get_or_insert_with(reason);
                }
            }
        }
        self.combinations += ids.len() + usize::from(has_wildcard);
        if has_wildcard {
            let both = self.versions.map(|version| access(check_anyone(version, query, context, &budget).as_ref()));
            self.record(query, || Subject::Wildcard(query.subject_type.clone()), both);
        }
        for id in ids {
            let both = self.versions.map(|version| {
                let verdicts = check_subjects(version, query, std::slice::from_ref(&id), context, &budget);
                access(verdicts.as_ref().map(|verdicts| &verdicts[0]))
            });
            self.record(query, || query.subject(&id), both);
        }
    }

    fn record(&mut self, query: SubjectQuery<'_>, subject: impl Fn() -> Subject, [before, after]: [Access; 2]) {
        if before == after {
            self.comparison.conditional += usize::from(before == Access::Conditional);
            return;
        }
        let permission = if query.permission.as_str() == ANY_OTHER { "*" } else { query.permission.as_str() };
        let (subject, resource) = match (subject(), query.resource) {
            (subject, resource) if resource.key.as_str() != ANY_OBJECT => (subject.to_string(), resource.to_string()),
            (Subject::Object(_), any) => ("self".to_owned(), format!("{}:*", any.object_type)),
            (Subject::Userset { .. } | Subject::Wildcard(_), _) => return,
        };
        self.comparison.changes.push(Change { subject, permission: permission.to_owned(), resource, before, after });
    }
}

fn access(verdict: Result<&Verdict, &Error>) -> Access {
    match verdict {
        Ok(Verdict::Yes) => Access::Allow,
        Ok(Verdict::Conditional(_)) => Access::Conditional,
        Ok(Verdict::No) | Err(Error::PermissionUnknown { .. }) => Access::Deny,
        Err(_) => Access::Error,
    }
}
