//! Finds whether a relationship gives access, takes it away, or both.
//!
//! The schema alone cannot tell: if groups may be banned, then any group might be. So the expressions are followed through the
//! tenant's links, those from before the run together with those from after it, which covers every state in between.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Object, PARENT, RelationName, Relationship, Subject, TypeName};
use portcullis_schema::{Arrow, Definition, Expression, Mode, Schema, is_container_link};

/// What adding a relationship may do to a check. Deleting it does the opposite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sign {
    Gives,
    Takes,
}

/// The parts of a tenant through which a change reaches other objects and subjects than its own.
pub(super) struct Links {
    schema: Option<Schema>,
    /// The relations that an arrow, a grant or a lock follows.
    followed: BTreeSet<String>,
    /// The linked subjects, by resource and relation.
    subjects: BTreeMap<Object, BTreeMap<String, BTreeSet<Subject>>>,
    /// The usersets that hold grants, and the targets of locks.
    roots: BTreeSet<(Subject, Sign)>,
}

/// The signs of all relations that the links reach.
pub(super) struct Influence<'a> {
    links: &'a Links,
    signs: BTreeSet<Member<'a>>,
    /// The objects through which the checks of other objects may pass.
    referenced: BTreeSet<&'a Object>,
    /// The locked objects and their descendants.
    locked: BTreeSet<&'a Object>,
}

/// A relation or permission of an object, as it is reached from a check.
type Member<'a> = (&'a Object, &'a str, Sign);

impl Links {
    pub(super) fn new(schema: Option<Schema>) -> Self {
        let mut followed = BTreeSet::from([PARENT.to_owned()]);
        if let Some(schema) = &schema {
            let containers = schema.definitions().flat_map(|one| schema.declared_containers(one.name()));
            followed.extend(containers.map(ToString::to_string));
            let permissions = schema.definitions().flat_map(Definition::permissions);
            for (leaf, _) in permissions.flat_map(|permission| permission.expression.leaves()) {
                if let Expression::Arrow(Arrow { steps, .. }) = leaf {
                    followed.extend(steps.iter().map(|step| schema.stored_name(step.relation.as_str()).to_owned()));
                }
            }
        }
        Self { schema, followed, subjects: BTreeMap::new(), roots: BTreeSet::new() }
    }

    /// Adds a relationship, unless it is not a link.
    pub(super) fn add(&mut self, relationship: &Relationship) {
        if !self.is_personal(relationship) {
            let relations = self.subjects.entry(relationship.resource.clone()).or_default();
            relations.entry(relationship.relation.to_string()).or_default().insert(relationship.subject.clone());
        }
    }

    pub(super) fn add_grant(&mut self, holder: Subject) {
        if matches!(holder, Subject::Userset { .. }) {
            self.roots.insert((holder, Sign::Gives));
        }
    }

    pub(super) fn add_lock(&mut self, target: Subject) {
        self.roots.insert((target, Sign::Takes));
    }

    /// Returns whether a relationship affects only the checks of its own subject.
    pub(super) fn is_personal(&self, Relationship { relation, subject, .. }: &Relationship) -> bool {
        matches!(subject, Subject::Object(_)) && !self.followed.contains(relation.as_str())
    }

    /// Returns whether the schema or a lock lets a relationship take access away, given the right links.
    pub(super) fn may_take(&self, relationship: &Relationship) -> bool {
        let Relationship { resource, relation, .. } = relationship;
        let extends = |target: &Subject| {
            matches!(target, Subject::Userset { .. }) || is_container_link(&self.schema, relationship)
        };
        self.schema.as_ref().is_some_and(|schema| schema.takes_away(&resource.object_type, relation.as_str()))
            || self.roots.iter().any(|(target, sign)| *sign == Sign::Takes && extends(target))
    }

    fn of(&self, object: &Object, relation: &str) -> impl Iterator<Item = &Subject> + use<'_> {
        self.subjects.get(object).and_then(|relations| relations.get(self.stored_name(relation))).into_iter().flatten()
    }

    fn stored_name<'a>(&self, relation: &'a str) -> &'a str {
        self.schema.as_ref().map_or(relation, |schema| schema.stored_name(relation))
    }

    fn definition(&self, object_type: &TypeName) -> Option<&Definition> {
        self.schema.as_ref()?.definition(object_type)
    }

    /// Returns the name in the schema of the relation that has a relationship.
    fn relation<'a>(&'a self, object: &Object, stored: &'a str) -> &'a str {
        let relation = self.schema.as_ref().and_then(|schema| schema.relation_storing(&object.object_type, stored));
        relation.map_or(stored, |relation| relation.name.as_str())
    }
}

impl<'a> Influence<'a> {
    /// Follows every permission of the linked and the changed resources, and every relation that none of those reaches.
    pub(super) fn new(links: &'a Links, changed: impl Iterator<Item = &'a Object>) -> Self {
        let mut found = Self { links, signs: BTreeSet::new(), referenced: BTreeSet::new(), locked: BTreeSet::new() };
        let mut children: BTreeMap<&Object, Vec<&Object>> = BTreeMap::new();
        for (resource, relations) in &links.subjects {
            found.referenced.extend(relations.values().flatten().filter_map(object_of));
            let declared = links.schema.iter().flat_map(|schema| schema.declared_containers(&resource.object_type));
            let containers = declared.map(RelationName::as_str).chain([PARENT]);
            for parent in containers.flat_map(|relation| links.of(resource, relation)).filter_map(object_of) {
                children.entry(parent).or_default().push(resource);
            }
        }
        for (subject, sign) in &links.roots {
            match subject {
                Subject::Userset { object, relation } => {
                    found.referenced.insert(object);
                    found.follow((object, relation.as_str(), *sign));
                }
                Subject::Object(object) => {
                    let mut waiting = vec![object];
                    while let Some(next) = waiting.pop() {
                        if found.locked.insert(next) {
                            waiting.extend(children.get(next).into_iter().flatten());
                        }
                    }
                }
                Subject::Wildcard(_) => {}
            }
        }
        for resource in links.subjects.keys().chain(changed) {
            for permission in links.definition(&resource.object_type).into_iter().flat_map(Definition::permissions) {
                found.follow((resource, permission.name.as_str(), Sign::Gives));
            }
        }
        let relations = links.subjects.iter().flat_map(|(resource, relations)| {
            relations.keys().map(move |relation| (resource, links.relation(resource, relation)))
        });
        let checked: Vec<_> =
            relations.filter(|(one, name)| !found.signs.contains(&(*one, *name, Sign::Takes))).collect();
        for (resource, relation) in checked {
            found.follow((resource, relation, Sign::Gives));
        }
        found
    }

    /// Returns the only sign of a relationship, or `None` if it has both.
    pub(super) fn sign(&self, relationship: &Relationship) -> Option<Sign> {
        let Relationship { resource, relation, subject } = relationship;
        let name = self.links.relation(resource, relation.as_str());
        let has = |sign| self.signs.contains(&(resource, name, sign));
        // Grants and locks both pass from a parent to its children.
        let is_parent = is_container_link(&self.links.schema, relationship);
        let is_locked = is_parent && object_of(subject).is_some_and(|parent| self.locked.contains(parent));
        match (has(Sign::Gives) || is_parent, has(Sign::Takes) || is_locked) {
            (_, false) => Some(Sign::Gives),
            (false, true) => Some(Sign::Takes),
            (true, true) => None,
        }
    }

    /// Returns whether a relationship affects only the checks on its own resource.
    pub(super) fn is_local(&self, relationship: &Relationship) -> bool {
        !self.referenced.contains(&relationship.resource)
    }

    fn follow(&mut self, start: Member<'a>) {
        let links = self.links;
        let mut waiting = vec![start];
        while let Some(member @ (object, name, sign)) = waiting.pop() {
            if !self.signs.insert(member) {
                continue;
            }
            match links.definition(&object.object_type).and_then(|definition| definition.permission(name)) {
                Some(permission) => operands(links, object, &permission.expression, sign, &mut waiting),
                None => waiting.extend(links.of(object, name).filter_map(|subject| match subject {
                    Subject::Userset { object, relation } => Some((object, relation.as_str(), sign)),
                    Subject::Object(_) | Subject::Wildcard(_) => None,
                })),
            }
        }
    }
}

/// Collects the members that an expression reads. A relation that an arrow follows counts as read in full, which is cautious.
fn operands<'a>(
    links: &'a Links,
    object: &'a Object,
    expression: &'a Expression,
    sign: Sign,
    found: &mut Vec<Member<'a>>,
) {
    let opposite = if sign == Sign::Gives { Sign::Takes } else { Sign::Gives };
    match expression {
        Expression::Nil | Expression::SelfObject | Expression::Granted => {}
        Expression::Computed(name) => found.push((object, name.as_str(), sign)),
        Expression::Union(all) | Expression::Intersection(all) => {
            for operand in all {
                operands(links, object, operand, sign, found);
            }
        }
        Expression::Exclusion(base, taken) => {
            operands(links, object, base, sign, found);
            operands(links, object, taken, opposite, found);
        }
        Expression::Arrow(Arrow { steps, target }) => {
            let mut objects = BTreeSet::from([object]);
            for step in steps {
                let relation = step.relation.as_str();
                found.extend(objects.iter().map(|object| (*object, relation, sign)));
                // The first object can make `all` true, and each further one can make it false.
                if step.mode == Mode::All {
                    found.extend(objects.iter().map(|object| (*object, relation, opposite)));
                }
                objects = objects.iter().flat_map(|object| links.of(object, relation)).filter_map(object_of).collect();
            }
            found.extend(objects.into_iter().map(|object| (object, target.as_str(), sign)));
        }
    }
}

fn object_of(subject: &Subject) -> Option<&Object> {
    match subject {
        Subject::Object(object) | Subject::Userset { object, .. } => Some(object),
        Subject::Wildcard(_) => None,
    }
}
