//! Pseudonyms for subjects in the audit log, which allow a subject to be erased.
//!
//! A salt is generated when a subject first appears, and is stored with the name until the subject is erased. A leaf
//! therefore costs a few point reads, and an erasure deletes two rows regardless of the number of leaves.

use std::borrow::Cow;

use portcullis_audit::{Salt, commit, tree};
use portcullis_machine::{Change, old_rules};
use portcullis_model::{Actor, Context, Object, ObjectKey, Relationship, Subject, Tuple, TypeName, Verified};

use super::Batch;
use crate::state::reads::{StoreError, decode};
use crate::state::table::Global;
use crate::state::tables::audit::{NAMED, SALT};

/// Before cluster version 10, the object type that is always treated as a person.
const PERSON: &str = "user";

/// Chooses the names that a leaf uses for subjects and objects.
pub(super) struct Names<'a, 'b> {
    batch: &'a mut Batch<'b>,
    /// The seed for new salts. `None` at cluster versions without pseudonyms, where leaves contain plain names.
    salt: Option<Salt>,
    /// Before cluster version 10, the actor's types, which are treated as people. From then on, any object may be one.
    personal: Option<Vec<TypeName>>,
    /// The cluster version of the change.
    pub(super) version: u32,
}

impl<'a, 'b> Names<'a, 'b> {
    pub(super) fn new(batch: &'a mut Batch<'b>, change: &Change, version: u32) -> Self {
        let Actor { caller, on_behalf_of, .. } = &change.actor;
        let personal = [Some(caller), on_behalf_of.as_ref()].into_iter().flatten().map(type_of).cloned().collect();
        let personal = (version < old_rules::DECLARED_ERASURE).then_some(personal);
        Self { batch, salt: (version >= old_rules::PSEUDONYMS).then_some(change.salt), personal, version }
    }

    /// Returns the name for a caller. A node that acts on its own behalf is not pseudonymized.
    pub(super) fn actor(&mut self, actor: &Actor, subject: &Subject) -> Result<Subject, StoreError> {
        if actor.verified == Verified::Internal { Ok(subject.clone()) } else { self.subject(subject) }
    }

    pub(super) fn subject(&mut self, subject: &Subject) -> Result<Subject, StoreError> {
        Ok(match subject {
            Subject::Object(object) => Subject::Object(self.somebody(object)?),
            Subject::Userset { object, relation } => {
                Subject::Userset { object: self.somebody(object)?, relation: relation.clone() }
            }
            Subject::Wildcard(_) => subject.clone(),
        })
    }

    /// Returns the name for a resource. A resource may also be a person.
    pub(super) fn thing(&mut self, thing: &Object, beside: &Subject) -> Result<Object, StoreError> {
        let of = &thing.object_type;
        let is_among = |types: &Vec<TypeName>| of.as_str() == PERSON || of == type_of(beside) || types.contains(of);
        let is_personal = self.personal.as_ref().is_none_or(is_among);
        // A key that looks like a pseudonym is pseudonymized too, so that every apparent pseudonym in a leaf is a real
        // one.
        if is_personal || thing.key.is_stand_in() { self.somebody(thing) } else { Ok(thing.clone()) }
    }

    pub(super) fn relationship(&mut self, relationship: &Relationship) -> Result<Relationship, StoreError> {
        let Relationship { resource, relation, subject } = relationship;
        let resource = self.thing(resource, subject)?;
        let subject = self.subject(subject)?;
        Ok(Relationship { resource, relation: relation.clone(), subject })
    }

    /// Returns the name for a tuple. The caveat context is dropped, because it may contain personal data.
    pub(super) fn tuple(&mut self, tuple: &Tuple) -> Result<Tuple, StoreError> {
        let mut named = Tuple { relationship: self.relationship(&tuple.relationship)?, ..tuple.clone() };
        if let (Some(_), Some(caveat)) = (self.salt, &mut named.qualifier.caveat) {
            caveat.context = Context::default();
        }
        Ok(named)
    }

    pub(super) fn somebody(&mut self, object: &Object) -> Result<Object, StoreError> {
        match self.salt {
            Some(salt) => self.batch.stand_in(object, salt),
            None => Ok(object.clone()),
        }
    }
}

fn type_of(subject: &Subject) -> &TypeName {
    match subject {
        Subject::Object(object) | Subject::Userset { object, .. } => &object.object_type,
        Subject::Wildcard(object_type) => object_type,
    }
}

impl Batch<'_> {
    /// Returns the pseudonym of an object, creating one if needed.
    pub(super) fn stand_in(&mut self, object: &Object, drawn: Salt) -> Result<Object, StoreError> {
        if let Some(erasure) = self.erasure.as_ref().filter(|erasure| erasure.subject() == object) {
            return Ok(erasure.stand_in().clone());
        }
        let name = name_of(object);
        let key = SALT.key(self.keys, Global, object);
        let stored = self.reads.raw(&key)?.map(Cow::into_owned);
        let known = stored.as_ref().map(|stored| decode::<Salt>(key.as_bytes(), stored)).transpose()?;
        let salt = known.unwrap_or_else(|| salt(drawn, &name));
        let stand_in =
            Object { object_type: object.object_type.clone(), key: ObjectKey::pseudonym(&commit(&salt, &name)) };
        if let Some(stored) = stored {
            self.note_salt_use(key, &stored)?;
        } else {
            self.put(&SALT, Global, object, &salt)?;
            self.put(&NAMED, Global, &name_of(&stand_in), &name)?;
        }
        Ok(stand_in)
    }
}

/// Derives a distinct salt for each value from the random bytes that the leader generated for the command.
pub(super) fn salt(drawn: Salt, value: &str) -> Salt {
    let digest = tree::sha256(&[&drawn, value.as_bytes()]);
    *digest.first_chunk().expect("INVARIANT: SHA-256 has 32 bytes")
}

/// Like `to_string`, with one allocation.
fn name_of(object: &Object) -> String {
    [object.object_type.as_str(), ":", object.key.as_str()].concat()
}
