//! The relations that place an object inside another, which grants and locks follow.
//!
//! `parent` always does. A type names further ones with `permission portcullis_parent = folder + org`, which is ordinary syntax, so
//! that other tools accept the schema.
//!
//! Releases before 0.5.0 stored any expression under that name. A malformed declaration therefore compiles and declares nothing, and
//! only a new write of it is [refused](Schema::check_containers).

use std::collections::BTreeMap;

use portcullis_model::{Lock, PARENT, RelationName, Relationship, TypeName};

use crate::excerpt::Diagnostics;
use crate::expression::Expression;
use crate::problem::{ProblemKind, Problems};
use crate::schema::{Definition, Item, Member, Schema, SubjectKind};

/// The name of the permission that lists a type's containers.
pub const CONTAINERS: &str = "portcullis_parent";

impl Schema {
    /// Returns whether the subjects of a relation contain its resource.
    pub fn is_container(&self, object_type: &TypeName, stored_relation: &str) -> bool {
        stored_relation == PARENT
            || self.declared_containers(object_type).iter().any(|name| name.as_str() == stored_relation)
    }

    /// Returns the relations that contain a type besides `parent`, sorted.
    pub fn declared_containers(&self, object_type: &TypeName) -> &[RelationName] {
        self.containers().get(object_type).map_or(&[], Vec::as_slice)
    }

    /// Returns whether a type has a declaration, even one that lists nothing.
    pub fn declares_containers(&self, object_type: &TypeName) -> bool {
        self.containers().contains_key(object_type)
    }

    /// Reports the malformed declarations. `text` must be what the schema was compiled from.
    pub fn check_containers(&self, text: &str) -> Result<(), Problems> {
        let mut found = Diagnostics::new();
        for definition in self.definitions() {
            if let Some(member) = definition.member(CONTAINERS)
                && let Err(problem) = listed(definition, member)
            {
                let object_type = definition.name().to_string();
                found.add(member.location(), ProblemKind::BadContainers { object_type, problem });
            }
        }
        found.into_result(text)
    }
}

/// Returns whether a relationship places its resource inside its subject, under any of a tenant's schemas or without one.
pub fn is_container_link<'a>(schemas: impl IntoIterator<Item = &'a Schema>, relationship: &Relationship) -> bool {
    let Relationship { resource, relation, .. } = relationship;
    relation.as_str() == PARENT
        || schemas.into_iter().any(|schema| schema.is_container(&resource.object_type, relation.as_str()))
}

/// Returns whether a lock or a ban can reach others than its subject through a relationship: it is a link to a container, or an arrow
/// follows it in a subtracted part of a permission.
pub fn is_restricting_link(schemas: &[Schema], relationship: &Relationship) -> bool {
    let (of, name) = (&relationship.resource.object_type, relationship.relation.as_str());
    is_container_link(schemas, relationship)
        || schemas.iter().any(|schema| schema.takes_away(of, name) && schema.is_followed(of, name))
}

/// Returns whether adding a relationship may bring a member or a descendant under one of the locks.
pub fn may_extend_lock<'a>(
    schemas: impl IntoIterator<Item = &'a Schema>,
    locks: impl IntoIterator<Item = &'a Lock>,
    relationship: &Relationship,
) -> bool {
    let mut locks = locks.into_iter().peekable();
    locks.peek().is_some()
        && (is_container_link(schemas, relationship) || locks.any(|lock| lock.widens_by(&relationship.relation)))
}

/// Collects the well-formed declarations.
pub(crate) fn declared(items: &[Item]) -> BTreeMap<TypeName, Vec<RelationName>> {
    let of_type = |definition: &Definition| {
        let relations = listed(definition, definition.member(CONTAINERS)?).ok()?;
        Some((definition.name().clone(), relations))
    };
    items.iter().filter_map(Item::as_definition).filter_map(of_type).collect()
}

/// Returns the relations of a declaration, or what is wrong with it.
fn listed(definition: &Definition, declaration: Member<'_>) -> Result<Vec<RelationName>, String> {
    let has_tuples = definition.relation(&[CONTAINERS, crate::DIRECT_SUFFIX].concat()).is_some();
    let operands = match declaration {
        Member::Permission(permission) if !has_tuples => match &permission.expression {
            Expression::Nil => &[],
            Expression::Union(operands) => operands.as_slice(),
            single => std::slice::from_ref(single),
        },
        Member::Permission(_) | Member::Relation(_) => return Err("lists subject types".to_owned()),
    };
    let mut names = Vec::new();
    for operand in operands {
        let Expression::Computed(name) = operand else { return Err("is not a union of relations".to_owned()) };
        names.push(name.clone());
    }
    names.sort_unstable();
    names.dedup();
    for name in &names {
        let relation =
            definition.relation(name.as_str()).ok_or_else(|| format!("lists `{name}`, which is computed"))?;
        if let Some(subject) = relation.subjects.iter().find(|subject| subject.kind != SubjectKind::Direct) {
            return Err(format!("lists `{name}`, which allows `{subject}`"));
        }
    }
    names.retain(|name| name.as_str() != PARENT);
    Ok(names)
}

#[cfg(test)]
mod tests {
    use crate::{compile, diff};

    fn text(declaration: &str) -> String {
        format!(
            "definition org {{ relation admin: org }} definition doc {{ relation parent: doc relation org: org \
             relation team: org#admin relation all: org:* permission own = org {declaration} }}"
        )
    }

    #[test]
    fn a_declaration_adds_to_parent_for_its_own_type() {
        let source = text("permission portcullis_parent = org + parent + org");
        let schema = compile(&source).unwrap();
        schema.check_containers(&source).unwrap();
        let [doc, org] = ["doc", "org"].map(|name| name.parse().unwrap());
        assert_eq!(schema.declared_containers(&doc), ["org".parse().unwrap()]);
        assert!(schema.is_container(&doc, "parent") && !schema.is_container(&org, "org"));
        assert_eq!(schema.reported_names(&doc).collect::<Vec<_>>(), ["own".parse().unwrap()]);
    }

    #[test]
    fn a_malformed_declaration_compiles_declares_nothing_and_is_reported() {
        for (declaration, problem) in [
            ("relation portcullis_parent: org", "lists subject types"),
            ("permission portcullis_parent = org + parent->org", "is not a union"),
            ("permission portcullis_parent = org & parent", "is not a union"),
            ("permission portcullis_parent = org + own", "`own`, which is computed"),
            ("permission portcullis_parent = org + team", "allows `org#admin`"),
            ("permission portcullis_parent = all", "allows `org:*`"),
        ] {
            let source = text(declaration);
            let schema = compile(&source).unwrap();
            assert!(!schema.declares_containers(&"doc".parse().unwrap()), "{declaration}");
            assert!(schema.check_containers(&source).unwrap_err().to_string().contains(problem), "{declaration}");
        }
    }

    #[test]
    fn a_new_container_may_give_and_take_access() {
        let after = compile(&text("permission portcullis_parent = parent + org")).unwrap();
        for before in ["", "permission portcullis_parent = parent"] {
            let changes = diff(&compile(&text(before)).unwrap(), &after);
            assert!(
                changes[0].takes_access && changes[0].to_string().contains("how far grants and locks reach"),
                "{changes:?}"
            );
        }
    }
}
