//! Compares who has access in two copies of a tenant.

use std::collections::BTreeSet;

pub(in crate::command) use portcullis_eval::compare::{ANY_OTHER, Access, Change, Comparison};
use portcullis_eval::compare::{COMBINATIONS_MAX, Questions};
use portcullis_machine::import::Record;
use portcullis_model::{Clock, Object, Subject, Timestamp, TypeName};
use portcullis_schema::compile;
use portcullis_storage::resident::TenantIndex;

use super::Configuration;
use crate::command::tenant_copy::COPIED_MAX;

/// What no comparison of an OpenFGA store covers.
pub(in crate::command) const OLDER_MODELS: &str = "checks that are pinned to an older model";

/// The objects and permissions that a comparison ranges over.
#[derive(Default)]
pub(in crate::command) struct Universe {
    objects: BTreeSet<Object>,
    questions: Questions,
}

pub(super) fn too_large() -> Comparison {
    let reason = format!("the tenant has more than {COPIED_MAX} relationships, grants and restrictions");
    Comparison { incomplete: Some(reason), ..Comparison::default() }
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
            universe.questions.add_patterns(configuration.roles.values().flat_map(|role| &role.permissions));
            if let Some(schema) = configuration.schema.as_ref().and_then(|text| compile(text).ok()) {
                universe.questions.add_schema(&schema);
                universe.objects.extend(universe.questions.unnamed_objects());
            }
        }
        universe
    }

    /// Covers all the access that a tenant's records give, plain relations included.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only roles and the schema name permissions")]
    pub(in crate::command) fn of_records(records: &[Record]) -> Self {
        let mut universe = Self::new(records, [&Configuration::default(); 2]);
        for record in records {
            match record {
                Record::Role(role, _) => universe.questions.add_patterns(&role.permissions),
                Record::Schema(written) => {
                    let Ok(schema) = compile(&written.text) else { continue };
                    let is_access = |(of, name): &(&TypeName, &str)| {
                        *name != portcullis_schema::CONTAINERS && !schema.is_container(of, name)
                    };
                    for (of, name) in schema.access_members().filter(is_access) {
                        universe.questions.add_permission(of, name);
                    }
                }
                _ => {}
            }
        }
        universe
    }

    pub(super) fn add(&mut self, resource: &Object, subject: &Subject) {
        self.objects.insert(resource.clone());
        self.questions.add_subject(subject);
        if let Subject::Object(object) | Subject::Userset { object, .. } = subject {
            self.objects.insert(object.clone());
        }
    }

    pub(in crate::command) fn compare(&self, [before, after]: [&TenantIndex; 2], now: Timestamp) -> Comparison {
        let mut comparison = Comparison::default();
        for resource in &self.objects {
            self.questions.compare([before, after], resource, Clock { reading: now, error_ms: 0 }, &mut comparison);
            if comparison.combinations > COMBINATIONS_MAX {
                let reason = format!("it stopped at `{resource}`, after {COMBINATIONS_MAX} combinations");
                return Comparison { incomplete: Some(reason), ..comparison };
            }
        }
        comparison
    }
}
