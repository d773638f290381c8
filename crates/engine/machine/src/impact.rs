//! Whether an update of a relationship gives access, takes it away, or may do both.
//!
//! A change that needs several writes is safe in this order: what only takes, then all that does both in one write, and then what only
//! gives. Access shrinks before the middle write and grows after it, so no revision allows what neither end state allows.
//!
//! INVARIANT: the answer stays true while the rest of the change is written in that order, whatever the rest is. The price is
//! caution: if one group may be banned or is locked, the members of every group of that type count.
//!
//! INVARIANT: partial deletions are decided with it, so a different answer needs a new cluster version.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{
    Lock, PARENT, Qualifier, RelationName, Relationship, Subject, SubjectFilter, TenantId, Timestamp, TupleFilter,
    TypeName,
};
use portcullis_schema::Schema;

use crate::command::Update;
use crate::command::relationships::schemaless::MEMBER;
use crate::openfga::replaced_models;
use crate::{Read, State, since};

/// What an update may do to [access](Schema::access_members).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// It changes nothing.
    None,
    Gives,
    Takes,
    Both,
}

/// What each relation of a tenant is used for.
pub struct Classifier {
    /// The schema and a store's older models, in an order that differs between nodes.
    schemas: Vec<Schema>,
    relations: BTreeMap<RelationKey, Uses>,
    /// Whether no locked object has children. Links that could give it some count as both, so they follow the deletions.
    has_only_locked_leaves: bool,
}

/// A stored relation's name, with its type unless the tenant has no schema.
pub(crate) type RelationKey = (Option<TypeName>, RelationName);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Use {
    /// A new relationship may give access.
    Giving,
    /// A permission, or the userset of a grant, subtracts it.
    Subtracted,
    /// It may add members to a locked userset.
    LockedMembers,
    /// It may place its resource inside a locked object.
    LockedContainer,
    /// It may decide who is eligible under a strict entitlement.
    Eligibility,
    /// An arrow, a grant or a lock follows it, so it affects others than its subject.
    Followed,
}

/// A set of [`Use`]s.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Uses(u8);

/// Whether a relationship may hold in more cases after an update, and whether in fewer.
#[derive(Clone, Copy)]
pub(crate) struct Difference {
    pub(crate) grows: bool,
    pub(crate) shrinks: bool,
}

impl Classifier {
    pub fn of<S: State>(state: &S, tenant: &TenantId) -> Read<Self> {
        let mut classifier = Self::of_restrictions(state, tenant, state.locks(tenant)?.one_of_each_kind())?;
        classifier.has_only_locked_leaves = !locks_for_deletions(state, tenant)?
            .iter()
            .any(|lock| matches!(lock.target.as_subject(), Subject::Object(_)));
        classifier.with_grants(state, tenant)
    }

    /// Compares an update with the stored relationship. A relation that no schema has may be a misspelt ban, and counts as both.
    pub fn classify<S: State>(&self, state: &S, tenant: &TenantId, update: &Update) -> Read<Impact> {
        let old = state.qualifier(tenant, update.relationship())?;
        let Some(Difference { grows, shrinks }) = self.difference(old.as_ref(), update) else {
            return Ok(Impact::None);
        };
        let mut uses = self.uses(update.relationship());
        if self.has_only_locked_leaves && !grows {
            uses.0 &= !(1 << Use::LockedContainer as u8);
        }
        // A holder that leaves one eligible group before it joins another loses its grant for good.
        Ok(if uses.has(Use::Eligibility) || grows == shrinks || uses.gives() == uses.takes() {
            Impact::Both
        } else if grows == uses.gives() {
            Impact::Gives
        } else {
            Impact::Takes
        })
    }

    /// Returns a classifier that knows every relation that takes access, but not those that give it only through grants.
    /// Only the kinds of the locks' targets matter.
    pub(crate) fn of_restrictions<'l, S: State>(
        state: &S,
        tenant: &TenantId,
        locks: impl IntoIterator<Item = &'l Lock>,
    ) -> Read<Self> {
        let targets: Vec<&Subject> = locks.into_iter().map(|lock| lock.target.as_subject()).collect();
        let mut schemas = Vec::from_iter(state.schema(tenant)?);
        if schemas.iter().any(Schema::is_model) {
            schemas.extend(replaced_models(state, tenant)?);
        }
        let mut locked_types = BTreeSet::new();
        for target in &targets {
            if let Subject::Object(object) = target {
                locked_types.insert(&object.object_type);
            }
        }
        let mut classifier =
            Self { schemas: schemas.clone(), relations: BTreeMap::new(), has_only_locked_leaves: false };
        if schemas.is_empty() {
            classifier.mark(untyped(MEMBER), Use::Giving);
            classifier.mark_containers(&untyped(PARENT), !locked_types.is_empty());
        }
        for schema in &schemas {
            let read = schema.polarities(schema.access_members());
            classifier.mark(typed(read.positive), Use::Giving);
            classifier.mark(typed(read.negative), Use::Subtracted);
            classifier.mark(typed(read.followed), Use::Followed);
            let has_holders = bans_holders(state, tenant, schema)?;
            let mut containers = Vec::new();
            let mut is_locked = false;
            for (of, name, relation) in schema.stored_relations() {
                if has_holders && schema.links_holders_to_bans(of, name.as_str()) {
                    classifier.mark([(Some(of.clone()), name.clone())], Use::Subtracted);
                }
                if schema.is_container(of, name.as_str()) {
                    is_locked |= relation.subjects.iter().any(|above| locked_types.contains(&above.object_type));
                    containers.push((Some(of.clone()), name));
                }
            }
            classifier.mark_containers(&containers, is_locked);
        }
        classifier.mark_sources(targets, Use::LockedMembers, Use::Giving);
        Ok(classifier)
    }

    /// Adds the relations that give access through grants to usersets, or that keep strict grants alive.
    pub(crate) fn with_grants<S: State>(mut self, state: &S, tenant: &TenantId) -> Read<Self> {
        // Every other userset counts as access already.
        let subtracted = self.schemas.iter().flat_map(|schema| {
            schema.stored_relations().filter(move |(of, name, _)| schema.takes_away(of, name.as_str()))
        });
        let mut holders = Vec::new();
        for of in subtracted.map(|(of, ..)| of).collect::<BTreeSet<_>>() {
            holders.extend(state.granted_usersets(tenant, of)?);
        }
        self.mark_sources(&holders, Use::Giving, Use::Subtracted);
        let eligible = strictly_eligible(state, tenant)?;
        self.mark_sources(&eligible, Use::Eligibility, Use::Eligibility);
        Ok(self)
    }

    pub(crate) fn schemas(&self) -> &[Schema] {
        &self.schemas
    }

    pub(crate) fn is_store(&self) -> bool {
        self.schemas.iter().any(Schema::is_model)
    }

    pub(crate) fn relations(&self) -> &BTreeMap<RelationKey, Uses> {
        &self.relations
    }

    pub(crate) fn uses(&self, Relationship { resource, relation, .. }: &Relationship) -> Uses {
        let of = (!self.schemas.is_empty()).then(|| resource.object_type.clone());
        self.relations.get(&(of, relation.clone())).copied().unwrap_or_default()
    }

    /// Returns `None` if the update leaves the relationship as it is.
    pub(crate) fn difference(&self, old: Option<&Qualifier>, update: &Update) -> Option<Difference> {
        let new = update.qualifier_after();
        if old == new.as_ref() || (old.is_some_and(|old| !old.is_kept()) && matches!(update, Update::CreateIfAbsent(_)))
        {
            return None;
        }
        Some(match old.zip(new.as_ref()) {
            // A model ignores a tuple whose condition it does not allow, so even dropping a condition can take access.
            Some(_) if self.is_store() => Difference { grows: true, shrinks: true },
            Some((old, new)) => Difference { grows: !implies(new, old), shrinks: !implies(old, new) },
            None => Difference { grows: new.is_some(), shrinks: old.is_some() },
        })
    }

    /// Marks the relations that add members to the usersets among `subjects`, and those that remove members.
    fn mark_sources<'a>(&mut self, subjects: impl IntoIterator<Item = &'a Subject>, adding: Use, removing: Use) {
        let mut usersets = BTreeSet::new();
        for subject in subjects {
            if let Subject::Userset { object, relation } = subject {
                usersets.insert((&object.object_type, relation.as_str()));
            }
        }
        if self.schemas.is_empty() && !usersets.is_empty() {
            self.mark(untyped(MEMBER), adding);
        }
        for schema in self.schemas.clone() {
            let read = schema.polarities(usersets.iter().map(|(of, name)| (*of, *name)));
            self.mark(typed(read.positive), adding);
            self.mark(typed(read.negative), removing);
        }
    }

    fn mark_containers(&mut self, containers: &[RelationKey], is_locked: bool) {
        for used in [Use::Giving, Use::Followed].into_iter().chain(is_locked.then_some(Use::LockedContainer)) {
            self.mark(containers.iter().cloned(), used);
        }
    }

    fn mark(&mut self, relations: impl IntoIterator<Item = RelationKey>, used: Use) {
        for relation in relations {
            self.relations.entry(relation).or_default().0 |= 1 << used as u8;
        }
    }
}

impl Uses {
    pub(crate) fn has(self, used: Use) -> bool {
        self.0 & (1 << used as u8) != 0
    }

    /// Returns whether a relationship's presence may allow a check.
    pub(crate) fn gives(self) -> bool {
        self.has(Use::Giving) || self.has(Use::Eligibility)
    }

    /// Returns whether a relationship's presence may deny a check.
    pub(crate) fn takes(self) -> bool {
        self.has(Use::Subtracted) || self.has(Use::LockedMembers) || self.has(Use::LockedContainer)
    }
}

/// Returns one lock of each kind that a deletion may lift. Without a schema any object may be a parent, even a user, so only actual ones
/// count.
pub(crate) fn locks_for_deletions<S: State>(state: &S, tenant: &TenantId) -> Read<Vec<Lock>> {
    let has_schema = state.schema(tenant)?.is_some();
    let mut locks = Vec::new();
    for of_kind in state.locks(tenant)?.kinds() {
        for lock in of_kind.iter() {
            let target = lock.target.as_subject();
            let subject = Some(SubjectFilter::from(target));
            let children = TupleFilter { relation: PARENT.parse().ok(), subject, ..TupleFilter::default() };
            if has_schema
                || !matches!(target, Subject::Object(_))
                || !state.relationships(tenant, &children, 1)?.is_empty()
            {
                locks.push(lock.clone());
                break;
            }
        }
    }
    Ok(locks)
}

/// Returns the subjects that strict entitlements name as eligible.
pub(crate) fn strictly_eligible<S: State>(state: &S, tenant: &TenantId) -> Read<BTreeSet<Subject>> {
    let mut eligible = BTreeSet::new();
    for id in state.strict_entitlements(tenant)? {
        eligible.extend(state.entitlement(tenant, &id)?.into_iter().flat_map(|entitlement| entitlement.policy.who));
    }
    Ok(eligible)
}

pub(crate) fn ends_no_later(one: &Qualifier, other: &Qualifier) -> bool {
    one.expires.unwrap_or(Timestamp::MAX) <= other.expires.unwrap_or(Timestamp::MAX)
}

/// Returns whether `wide` holds whenever `narrow` does.
fn implies(narrow: &Qualifier, wide: &Qualifier) -> bool {
    ends_no_later(narrow, wide) && (wide.caveat.is_none() || wide.caveat == narrow.caveat)
}

/// Returns whether a role gives a permission whose bans apply to its holders, so that the links to those bans take access away.
pub(crate) fn bans_holders<S: State>(state: &S, tenant: &TenantId, schema: &Schema) -> Read<bool> {
    let banning = schema.banning_holders();
    Ok(!banning.is_empty() && state.active_version()? >= since::BANS_AND_LOCKS && state.lists_any(tenant, banning)?)
}

fn typed(relations: BTreeSet<(TypeName, RelationName)>) -> impl Iterator<Item = RelationKey> {
    relations.into_iter().map(|(of, name)| (Some(of), name))
}

fn untyped(name: &str) -> [RelationKey; 1] {
    [(None, name.parse().expect("INVARIANT: the built-in relations have valid names"))]
}
