//! Decides which other names a change of a user covers.

use std::collections::BTreeSet;

use portcullis_machine::idp::{Entry, Kind, Lookup, Owner};
use portcullis_model::{GrantFilter, Label, Object, TenantId};
use portcullis_node::LatestReader;
use portcullis_scim::Document;

use super::directory::{Directory, document};
use super::naming;
use crate::Error;

/// The maximum number of aliases of a user. A deactivation may exceed it.
pub(super) const ALIASES_MAX: usize = 200;

/// A user as a request leaves it.
pub(super) struct User<'a> {
    pub(super) id: &'a Label,
    pub(super) object: &'a Object,
    pub(super) document: &'a Document,
    pub(super) is_active: bool,
}

/// Returns the other names of the user that has `name`, including its object.
pub(crate) fn names_beside(rows: &LatestReader, tenant: &TenantId, name: &Object) -> Result<BTreeSet<Object>, Error> {
    let Some(user) = user_named(rows, tenant, name)? else { return Ok(BTreeSet::new()) };
    let mut names = other_names(rows, tenant, &user)?;
    names.insert(user.object);
    names.remove(name);
    Ok(names)
}

/// Like [`names_beside`], without the names to which another user has a claim too.
pub(super) fn own_names_beside(
    rows: &LatestReader,
    tenant: &TenantId,
    name: &Object,
) -> Result<BTreeSet<Object>, Error> {
    let own = user_named(rows, tenant, name)?.map(|user| user.id);
    let mut names = BTreeSet::new();
    for other in names_beside(rows, tenant, name)? {
        if claimants(rows, tenant, &other)?.iter().all(|id| Some(id) == own.as_ref()) {
            names.insert(other);
        }
    }
    Ok(names)
}

/// Returns the user that a name stands for, unless it may also mean another one.
pub(super) fn user_named(rows: &LatestReader, tenant: &TenantId, name: &Object) -> Result<Option<Entry>, Error> {
    let [id] = &Vec::from_iter(claimants(rows, tenant, name)?)[..] else { return Ok(None) };
    let is_deleted = rows.deactivation_owner(tenant, name)? == Some(Owner::DeletedUser);
    Ok(rows.scim_entry(tenant, Kind::User, id)?.filter(|user| !is_deleted || user.object == *name))
}

/// Returns the names besides its object that a restriction of a user must cover.
pub(super) fn other_names(rows: &LatestReader, tenant: &TenantId, user: &Entry) -> Result<BTreeSet<Object>, Error> {
    let Some(settings) = rows.scim_settings(tenant)? else {
        return Ok(BTreeSet::from_iter(rows.scim_aliases(tenant, &user.id)?));
    };
    let restricted = User { id: &user.id, object: &user.object, document: &document(user), is_active: false };
    Directory { rows, tenant, settings }.aliases(&restricted, Some(user))
}

/// Returns the user whose object a name is, or else those that have it as an alias or at present.
fn claimants(rows: &LatestReader, tenant: &TenantId, name: &Object) -> Result<BTreeSet<Label>, Error> {
    let mut ids = BTreeSet::from_iter(rows.scim_ids(tenant, Kind::User, &Lookup::Object(name.clone()))?);
    if ids.is_empty() {
        ids.extend(rows.scim_alias(tenant, name)?.map(|alias| alias.user));
        if let Some(settings) = rows.scim_settings(tenant)? {
            ids.extend(Directory { rows, tenant, settings }.users_named(name)?.into_iter().map(|user| user.id));
        }
    }
    Ok(ids)
}

impl Directory<'_> {
    /// Returns the names besides its object that take the user's state: its present ones, and those that it had before.
    pub(super) fn aliases(&self, user: &User<'_>, old: Option<&Entry>) -> Result<BTreeSet<Object>, Error> {
        let present = naming::user_names(&self.settings, user.id, user.document);
        let recorded = self.rows.scim_aliases(self.tenant, user.id)?;
        let mut names: BTreeSet<Object> = present.iter().chain(&recorded).cloned().collect();
        // These are not recorded if the last change was made before cluster version 10, or under another template.
        if let Some(old) = old {
            names.extend(naming::user_names(&self.settings, user.id, &document(old)));
            names.extend(naming::lower_case(&old.object));
        }
        let mut aliases = BTreeSet::new();
        for name in names {
            if name == *user.object || self.id(Kind::User, &Lookup::Object(name.clone()))?.is_some() {
                continue;
            }
            let is_present = present.contains(&name);
            // Recording the name of a deleted user would lift its deactivation.
            if !recorded.contains(&name) && self.is_deprovisioned(&name)? && (!is_present || self.has_keys(&name)?) {
                continue;
            }
            // A name that two users share changes its state only with the second of them.
            // Only its owner can lift the deactivation of an alias.
            let is_shared =
                is_present || (user.is_active && recorded.contains(&name) && self.is_deprovisioned(&name)?);
            let has_priority =
                |other: &Entry| other.id != *user.id && (!is_shared || other.is_active != user.is_active);
            if !self.users_named(&name)?.iter().any(has_priority) {
                aliases.insert(name);
            }
        }
        Ok(aliases)
    }

    /// Returns the present names of a user that another one holds as former names.
    pub(super) fn claimed_by_others(&self, user: &Entry) -> Result<Vec<Object>, Error> {
        let mut claimed = Vec::new();
        for name in naming::user_names(&self.settings, &user.id, &document(user)) {
            if self.rows.scim_alias(self.tenant, &name)?.is_some_and(|alias| alias.user != user.id)
                && self.users_named(&name)?.iter().all(|other| other.id == user.id)
            {
                claimed.push(name);
            }
        }
        Ok(claimed)
    }

    /// Returns whether SCIM has deactivated a subject.
    pub(super) fn is_deprovisioned(&self, subject: &Object) -> Result<bool, Error> {
        Ok(self.rows.deactivation_owner(self.tenant, subject)? == Some(Owner::Scim))
    }

    /// A deleted user's API keys belong to no tenant. Only its deactivation stops them, and a new user would lift that.
    pub(super) fn has_keys(&self, subject: &Object) -> Result<bool, Error> {
        let keys = GrantFilter { scope: Some(subject.clone()), ..GrantFilter::default() };
        Ok(!self.rows.grants(&TenantId::system(), &keys, true, None, 1)?.items.is_empty())
    }

    /// Returns the users that have this name at present. One that has not recorded it is found only by an equal attribute.
    fn users_named(&self, name: &Object) -> Result<Vec<Entry>, Error> {
        let mut ids = BTreeSet::from_iter(self.rows.scim_alias(self.tenant, name)?.map(|alias| alias.user));
        let text = name.key.unescape().into_owned();
        for lookup in [Lookup::Name(text.to_lowercase()), Lookup::Email(text.to_lowercase()), Lookup::ExternalId(text)]
        {
            ids.extend(self.rows.scim_ids(self.tenant, Kind::User, &lookup)?);
        }
        let mut users = Vec::new();
        for id in ids {
            let user = self.rows.scim_entry(self.tenant, Kind::User, &id)?;
            users.extend(user.filter(|user| naming::user_names(&self.settings, &id, &document(user)).contains(name)));
        }
        Ok(users)
    }
}
