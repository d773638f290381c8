//! Turns a POST, a PUT or a PATCH into commands.

use std::collections::BTreeSet;

use portcullis_machine::idp::{Entry, Expected, Kind, Lookup, Member, Profile, Provision};
use portcullis_model::{Label, Object, ObjectKey, Revision, Subject, limit};
use portcullis_scim::{self as protocol, Document, ErrorType, Members, Patch, Removals};

use super::aliases::{ALIASES_MAX, User};
use super::directory::{Directory, document};
use super::naming;
use crate::{Error, error, reason};

/// A parsed request.
pub(super) enum Edit {
    Create(Document, Members),
    Replace(Document, Members),
    Patch(Patch),
    /// The part of a refused request that ends access.
    Remove(Removals),
}

/// The commands of a request. There is one, unless it changes more members than fit in a commit.
pub(super) struct Plan {
    pub(super) commands: Vec<Provision>,
    /// The other names of a user.
    pub(super) aliases: BTreeSet<Object>,
    /// If only the removals of a request are planned: those that cover a member that its additions would keep in the group.
    pub(super) moved: BTreeSet<Subject>,
}

impl Plan {
    /// Joins the commands if a user may be a member before and after them by different paths. Between them, it would escape the
    /// group's bans and locks, and lose its strict grants.
    pub(super) fn join_if_nested(&mut self) {
        let removed = || self.commands.iter().flat_map(|command| &command.remove);
        let added = || self.commands.iter().flat_map(|command| &command.add).map(|member| &member.subject);
        let is_nested = removed().chain(added()).any(|member| matches!(member, Subject::Userset { .. }));
        if !is_nested || added().next().is_none() || !(1..=limit::ENDED_BY_FILTER_MAX).contains(&removed().count()) {
            return;
        }
        for later in self.commands.split_off(1) {
            let first = &mut self.commands[0];
            first.remove.extend(later.remove);
            first.add.extend(later.add);
            first.only_restricts = false;
        }
    }
}

impl Edit {
    pub(super) fn create(kind: protocol::Kind, body: &[u8]) -> Result<Self, protocol::Error> {
        Document::parse(kind, body).map(|(document, members)| Self::Create(document, members))
    }

    pub(super) fn replace(kind: protocol::Kind, body: &[u8]) -> Result<Self, protocol::Error> {
        Document::parse(kind, body).map(|(document, members)| Self::Replace(document, members))
    }

    pub(super) fn patch(_: protocol::Kind, body: &[u8]) -> Result<Self, protocol::Error> {
        Patch::parse(body).map(Self::Patch)
    }
}

impl Directory<'_> {
    pub(super) fn plan(&self, kind: Kind, id: &str, edit: Edit) -> Result<Plan, Error> {
        // A creation finds its own entry if it is computed again after its first commit.
        let old = if matches!(edit, Edit::Create(..)) { self.entry(kind, id)? } else { Some(self.require(kind, id)?) };
        // A request that does not mention `active` must not reactivate anybody.
        let was_active = old.as_ref().is_none_or(|old| old.is_active);
        let stored = || document(old.as_ref().expect("INVARIANT: it was required"));
        let (new, members) = match edit {
            Edit::Create(mut new, members) | Edit::Replace(mut new, members) => {
                new.set_active(new.active().unwrap_or(was_active));
                (new, members)
            }
            Edit::Patch(patch) => patch.apply(stored())?,
            Edit::Remove(removals) => removals.apply(stored()),
        };
        let id = Label::new(id).expect("INVARIANT: the ID is that of an entry, or was generated");
        let is_active = new.active().unwrap_or(was_active);
        let new_profile = profile(&new);
        if self.id(kind, &Lookup::Name(new_profile.name.clone()))?.is_some_and(|other| other != id) {
            let message =
                format!("a {kind} named `{:.200}` exists: change that one, or choose another name", new.name());
            return Err(reason::SCIM_NAME_TAKEN.error(message));
        }
        let is_same = old.as_ref().is_some_and(|old| document(old) == new);
        let (object, relation, expected) = match &old {
            // Additions and removals of members commute, so they need not be computed again.
            Some(old) if kind == Kind::Group && is_same && !members.replaces => {
                (old.object.clone(), old.relation.clone(), Expected::Any)
            }
            Some(old) => (old.object.clone(), old.relation.clone(), Expected::At(old.modified)),
            None => {
                let relation = (kind == Kind::Group).then(|| self.settings.relation.clone());
                (self.unused_object(kind, &id, &new)?, relation, Expected::Absent)
            }
        };
        let only_restricts = match kind {
            Kind::User => old.is_some() && !is_active && (was_active || is_same),
            Kind::Group => is_same,
        };
        let user = User { id: &id, object: &object, document: &new, is_active };
        let aliases = if kind == Kind::User { self.aliases(&user, old.as_ref())? } else { BTreeSet::new() };
        if aliases.len() > ALIASES_MAX && !only_restricts {
            let problem = format!("the user has had more than {ALIASES_MAX} names: delete it and create it again");
            return Err(ErrorType::InvalidValue.with(problem).into());
        }
        let mut changes = self.member_changes(old.as_ref(), &members)?;
        let moved = match &old {
            Some(group) if members.only_removes => self.moved(group, &changes.0, std::mem::take(&mut changes.1))?,
            Some(_) | None => BTreeSet::new(),
        };
        // An unknown member is skipped, unless the request is about nothing else.
        if let Some(unknown) = members.add.first()
            && is_same
            && !members.only_removes
            && !members.replaces
            && members.remove.is_empty()
            && changes.1.is_empty()
        {
            let problem =
                format!("the member `{unknown:.100}` is not a user or a group of this tenant: create it first");
            return Err(ErrorType::InvalidValue.with(problem).into());
        }
        let profile = (!is_same).then_some(new_profile);
        let add = Vec::new();
        let remove = Vec::new();
        let first = Provision { id, object, relation, expected, profile, is_active, add, remove, only_restricts };
        Ok(Plan { commands: batches(first, changes, members.replaces), aliases, moved })
    }

    /// A renamed entry keeps its object and its aliases, so a new one with a former name of it gets another.
    fn unused_object(&self, kind: Kind, id: &Label, new: &Document) -> Result<Object, Error> {
        let object = naming::object(&self.settings, kind, id.as_str(), new)?;
        let is_alias = kind == Kind::User && self.rows.scim_alias(self.tenant, &object)?.is_some();
        if is_alias || self.id(kind, &Lookup::Object(object.clone()))?.is_some() {
            let key = ObjectKey::new(&format!("{}+{id}", object.key));
            return Ok(Object { key: key.map_err(|problem| error::invalid("name", &problem.to_string()))?, ..object });
        }
        if kind == Kind::User && self.is_deprovisioned(&object)? && self.has_keys(&object)? {
            let problem = format!(
                "`{object}` was deleted, and its API keys would act as the new user: revoke them with `key revoke`, \
                 or run `deactivation remove {object}` if the same person is returning"
            );
            return Err(ErrorType::InvalidValue.with(problem).into());
        }
        Ok(object)
    }

    /// Returns the subjects to remove and the members to add.
    fn member_changes(&self, group: Option<&Entry>, members: &Members) -> Result<(Vec<Subject>, Vec<Member>), Error> {
        let mut remove = Vec::new();
        let mut missing = members.add.clone();
        if let (Some(group), true) = (group, members.replaces) {
            self.members(group, &mut |_, id, subject| {
                if !missing.remove(id.as_str()) {
                    remove.push(subject);
                }
                Ok(())
            })?;
        } else {
            // A member that has been deleted has left its groups.
            for id in &members.remove {
                remove.extend(self.member(id)?.map(|member| member.subject()));
            }
        }
        let mut add = Vec::new();
        for id in missing {
            add.extend(self.member(&id)?.map(|member| Member { subject: member.subject(), id: member.id }));
        }
        Ok((remove, add))
    }

    /// Returns the removed members that overlap with the added ones.
    fn moved(&self, group: &Entry, removed: &[Subject], added: Vec<Member>) -> Result<BTreeSet<Subject>, Error> {
        let mut moved = BTreeSet::new();
        if added.is_empty() || removed.is_empty() {
            return Ok(moved);
        }
        // A PATCH may add a present member, who stays anyway.
        let mut added: BTreeSet<Subject> = added.into_iter().map(|member| member.subject).collect();
        self.members(group, &mut |_, _, subject| {
            added.remove(&subject);
            Ok(())
        })?;
        let group = group.subject();
        let staying = self.with_nested(added.into_iter().collect(), &group)?;
        for member in removed {
            if !self.with_nested(vec![member.clone()], &group)?.is_disjoint(&staying) {
                moved.insert(member.clone());
            }
        }
        Ok(moved)
    }

    /// Returns the subjects with their members at any depth. A cycle that leads back to `group` keeps nobody in it.
    fn with_nested(&self, mut pending: Vec<Subject>, group: &Subject) -> Result<BTreeSet<Subject>, Error> {
        let mut found = BTreeSet::new();
        while let Some(subject) = pending.pop() {
            if subject == *group || !found.insert(subject.clone()) {
                continue;
            }
            let Subject::Userset { object, relation } = &subject else { continue };
            let mut after: Option<Vec<u8>> = None;
            loop {
                let page =
                    self.rows.scim_members(self.tenant, object, relation, after.as_deref(), limit::UPDATES_MAX)?;
                pending.extend(page.items);
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(found)
    }
}

/// Returns the command that takes members out of a group.
pub(super) fn removal(Entry { id, object, relation, .. }: Entry, remove: Vec<Subject>) -> Provision {
    Provision {
        id,
        object,
        relation,
        expected: Expected::Any,
        profile: None,
        is_active: true,
        add: Vec::new(),
        remove,
        only_restricts: true,
    }
}

/// Distributes the changes of members over commands, removals first. A replacement must see no other change between them.
fn batches(first: Provision, (remove, add): (Vec<Subject>, Vec<Member>), is_exclusive: bool) -> Vec<Provision> {
    let expected = if is_exclusive { Expected::At(Revision(0)) } else { Expected::Any };
    let later = Provision { expected, profile: None, only_restricts: true, ..first.clone() };
    let mut remove = remove.into_iter();
    let mut add = add.into_iter();
    let mut commands = Vec::new();
    let mut command = first;
    loop {
        command.remove.extend(remove.by_ref().take(limit::UPDATES_MAX));
        command.add.extend(add.by_ref().take(limit::UPDATES_MAX - command.remove.len()));
        command.only_restricts &= command.add.is_empty();
        commands.push(command);
        if remove.len() + add.len() == 0 {
            return commands;
        }
        command = later.clone();
    }
}

/// Returns what is stored of a document.
pub(crate) fn profile(document: &Document) -> Profile {
    Profile {
        name: document.name().to_lowercase(),
        external_id: document.text("externalId").map(str::to_owned),
        emails: document.emails(),
        attributes: document.to_text(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_replaced_by_a_nested_group_in_one_command() {
        let id = Label::new("id").unwrap();
        let first = Provision {
            id: id.clone(),
            object: "group:oncall".parse().unwrap(),
            relation: "member".parse().ok(),
            expected: Expected::Any,
            profile: None,
            is_active: true,
            add: Vec::new(),
            remove: Vec::new(),
            only_restricts: true,
        };
        for (added, expected) in
            [("user:new", vec![(1_000, true), (1, false)]), ("group:day#member", vec![(1_001, false)])]
        {
            let remove = (0..limit::UPDATES_MAX).map(|n| format!("user:{n}").parse().unwrap()).collect();
            let add = vec![Member { id: id.clone(), subject: added.parse().unwrap() }];
            let mut plan = Plan {
                commands: batches(first.clone(), (remove, add), true),
                aliases: BTreeSet::new(),
                moved: BTreeSet::new(),
            };
            plan.join_if_nested();
            let commands: Vec<_> = plan.commands.iter().map(|one| (one.updates().len(), one.only_restricts)).collect();
            assert_eq!(commands, expected);
        }
    }
}
