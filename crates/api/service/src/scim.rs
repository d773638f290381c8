//! The operations of SCIM on users and groups. `docs/integrate/identity-providers.md` describes them.
//!
//! A write is computed from a snapshot, and names the version that it read. If another request has changed that version, the
//! state machine refuses the write and it is computed again, so requests at different nodes lose no update.

mod aliases;
mod directory;
mod list;
pub(crate) mod naming;
mod plan;
pub(crate) mod restrictions;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use portcullis_machine::command::RevokeByFilter;
use portcullis_machine::idp::{Deprovision, Entry, Expected, Kind, Owner, ProvisionWithAliases};
use portcullis_machine::{Impact, Operation};
use portcullis_model::{GrantFilter, Label, Subject, TenantId, limit};
use portcullis_node::{Right, Written};
use portcullis_scim::{self as protocol, ErrorType, Query, Removals};
use portcullis_wire as wire;
use tokio::time::Instant;

use crate::call::{Call, CallContext};
use crate::identity_providers::{self, is_outdated};
use crate::{Code, Error, Request, Service};
pub(crate) use aliases::names_beside;
use aliases::other_names;
use directory::Directory;
pub(crate) use plan::profile;
use plan::{Edit, Plan};

/// The key of the `scimType` in the metadata of an error.
pub const SCIM_TYPE: &str = "scimType";
/// The errors that may concern only a part of a request, and that a repetition would get again.
const REFUSALS: [Code; 5] = [
    Code::InvalidArgument,
    Code::AlreadyExists,
    Code::FailedPrecondition,
    Code::ResourceExhausted,
    Code::PermissionDenied,
];
/// How long a request is computed again while others change what it read, or searches without an index.
const WORK_TIMEOUT: Duration = Duration::from_secs(30);

pub struct ScimRequest {
    /// The tenant; empty for the caller's default.
    pub tenant: String,
    /// The URL that ends in `/scim/v2`.
    pub base: String,
    pub operation: ScimOperation,
    pub query: Query,
    pub body: Bytes,
}

/// An operation, with the kind and the ID that it acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScimOperation {
    /// Only requires that the caller may use SCIM.
    Authorize,
    /// Lists one kind, or both.
    List(Option<protocol::Kind>),
    Create(protocol::Kind),
    Get(protocol::Kind, String),
    Replace(protocol::Kind, String),
    Patch(protocol::Kind, String),
    Delete(protocol::Kind, String),
}

#[derive(Debug, Default)]
pub struct ScimResponse {
    pub location: Option<String>,
    /// The JSON of the resource or the list.
    pub body: Option<String>,
}

/// An authorized request. Each of its reads and writes has a deadline of its own, because a large group takes many.
struct Session {
    call: CallContext,
    tenant: TenantId,
}

impl Service {
    /// Executes a SCIM request. A write returns once it is visible on every node.
    pub async fn scim(&self, request: Request<ScimRequest>) -> Result<ScimResponse, Error> {
        let (call, ScimRequest { tenant, base, operation, query, body }) = Call::new(self, request).await?.split();
        let mut session = Session { call, tenant: wire::tenant(&tenant)? };
        let (kind, id) = match operation {
            ScimOperation::Authorize => return session.read(|_| Ok(ScimResponse::default())).await,
            ScimOperation::List(kind) => {
                return session.read(move |directory| directory.list(kind.map(stored_kind), &query, &base)).await;
            }
            ScimOperation::Delete(kind, id) => {
                return session.delete(stored_kind(kind), id).await.map(|()| ScimResponse::default());
            }
            ScimOperation::Get(kind, id) => (kind, id),
            ScimOperation::Create(kind) => {
                let id = session.call.node.process().new_key().to_string();
                session.edit(kind, &id, move || Edit::create(kind, &body)).await?;
                (kind, id)
            }
            ScimOperation::Replace(kind, id) => {
                session.update(kind, &id, body, Edit::replace, Removals::of_replacement).await?;
                (kind, id)
            }
            ScimOperation::Patch(kind, id) => {
                session.update(kind, &id, body, Edit::patch, Removals::of_patch).await?;
                // The response would list every member.
                if kind == protocol::Kind::Group && query.projection.is_default() {
                    return Ok(ScimResponse::default());
                }
                (kind, id)
            }
        };
        session.read(move |directory| directory.get(stored_kind(kind), &id, &query.projection, &base)).await
    }
}

impl Session {
    async fn read<T: Send + 'static>(
        &mut self,
        read: impl FnOnce(&Directory<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.renew_deadline();
        identity_providers::read(&self.call, &self.tenant, |rows, tenant| read(&Directory::new(rows, tenant)?)).await
    }

    async fn write<C: Operation>(&mut self, tenant: TenantId, command: C) -> Result<Written<C::Output>, Error> {
        self.renew_deadline();
        self.call.write_with_new_key(tenant, crate::Transaction::default(), command).await
    }

    fn renew_deadline(&mut self) {
        self.call.deadline = self.call.deadline.max(Instant::now() + Duration::from_millis(limit::CHECK_DEADLINE_MS));
    }

    /// Executes a PUT or a PATCH. If it is refused, the part that ends access is applied nevertheless.
    async fn update(
        &mut self,
        kind: protocol::Kind,
        id: &str,
        body: Bytes,
        parse: fn(protocol::Kind, &[u8]) -> Result<Edit, protocol::Error>,
        removals: fn(protocol::Kind, &[u8]) -> Option<Removals>,
    ) -> Result<(), Error> {
        let early = body.clone();
        self.remove_if_held_up(kind, id, move || removals(kind, &early)).await?;
        let whole = body.clone();
        let Err(error) = self.edit(kind, id, move || parse(kind, &whole)).await else { return Ok(()) };
        if !REFUSALS.contains(&error.details().code) {
            return Err(error);
        }
        let Some(removals) = self.read(move |_| Ok(removals(kind, &body))).await? else { return Err(error) };
        self.edit(kind, id, move || Ok(Edit::Remove(removals))).await?;
        Err(error
            .with(|details| details.message.push_str("; only the part of the request that ends access was applied")))
    }

    /// Proposes the part of a request that ends access, if the rest has to wait for a read. The rest reports any problem.
    async fn remove_if_held_up(
        &mut self,
        kind: protocol::Kind,
        id: &str,
        removals: impl FnOnce() -> Option<Removals> + Send + 'static,
    ) -> Result<(), Error> {
        let Some(call) = self.call.if_held_up(&self.tenant).await? else { return Ok(()) };
        let mut early = Self { call, tenant: self.tenant.clone() };
        let id = id.to_owned();
        let plan = move |directory: &Directory<'_>| {
            removals().map(|it| directory.plan(stored_kind(kind), &id, Edit::Remove(it))).transpose()
        };
        if let Ok(Some(planned)) = early.read(plan).await {
            drop(early.provision(planned).await);
        }
        Ok(())
    }

    async fn edit(
        &mut self,
        kind: protocol::Kind,
        id: &str,
        parse: impl FnOnce() -> Result<Edit, protocol::Error> + Clone + Send + 'static,
    ) -> Result<(), Error> {
        let id: Arc<str> = id.into();
        let end = Instant::now() + WORK_TIMEOUT;
        loop {
            let id = Arc::clone(&id);
            let parse = parse.clone();
            let mut planned = self.read(move |directory| directory.plan(stored_kind(kind), &id, parse()?)).await?;
            planned.join_if_nested();
            match self.provision(planned).await {
                Err(error) if is_outdated(&error) && Instant::now() < end => {}
                Err(error) if is_outdated(&error) => return Err(error.with(|details| details.code = Code::Unavailable)),
                done => return done,
            }
        }
    }

    /// Writes the commands in order. One that expects a version gets that of the command before it.
    async fn provision(&mut self, Plan { commands, aliases, moved }: Plan) -> Result<(), Error> {
        let with_aliases = if aliases.is_empty() { None } else { commands.first().map(|user| user.object.clone()) };
        let mut previous = None;
        for mut command in commands {
            // Half of a move would lift the group's bans and locks, or end a strict grant.
            if !moved.is_empty() {
                let impacts = self.call.node.writes().classify(self.tenant.clone(), command.updates()).await?;
                if impacts.iter().any(|impact| matches!(impact, Impact::Gives | Impact::Both)) {
                    command.remove.retain(|member| !moved.contains(member));
                }
            }
            if let (Expected::At(_), Some(revision)) = (command.expected, previous) {
                command.expected = Expected::At(revision);
            }
            let step = if aliases.is_empty() {
                command.proposal()
            } else {
                ProvisionWithAliases { user: command, aliases: aliases.clone() }.proposal()
            };
            previous = Some(self.write(self.tenant.clone(), step).await?.revision);
        }
        if let Some(user) = with_aliases {
            restrictions::copy_after_rename(&self.call, &self.tenant, user).await?;
        }
        Ok(())
    }

    /// The entry goes last, so a client that is interrupted still finds it and repeats the request.
    async fn delete(&mut self, kind: Kind, id: String) -> Result<(), Error> {
        if kind == Kind::User {
            self.remove_if_held_up(protocol::Kind::User, &id, || Some(Removals::deactivation())).await?;
        } else if self.delete_group_if_held_up(id.clone()).await? {
            return Ok(());
        }
        let entry = self.read(move |directory| directory.require(kind, &id)).await?;
        if kind == Kind::User {
            if self.call.node.process().is_sharded() {
                // Another shard may be unreachable, and the user's access must end nevertheless.
                let deactivation = || Ok(Edit::Remove(Removals::deactivation()));
                self.edit(protocol::Kind::User, entry.id.as_str(), deactivation).await?;
            }
            let kept = self.delete_aliases(&entry).await?;
            self.revoke_rights(entry.subject()).await?;
            if let Some(refusal) = kept {
                // The entry must stay with its alias. The user is deactivated, but targets follow its grants.
                let filter = GrantFilter { subject: Some(entry.subject()), ..GrantFilter::default() };
                self.write(self.tenant.clone(), RevokeByFilter { filter }).await?;
                return Err(refusal);
            }
            self.call.context().await_child_tenants(&self.tenant).await?;
        } else {
            self.leave_parents_of_other_form(entry.clone()).await?;
        }
        let Entry { id, object, relation, .. } = entry;
        self.deprovision(Deprovision { id, object, relation, max: limit::UPDATES_MAX as u64 }).await
    }

    /// Deletes a group as this node last saw it, if a fresh read would have to wait. Returns whether it did.
    async fn delete_group_if_held_up(&mut self, id: String) -> Result<bool, Error> {
        let Some(call) = self.call.if_held_up(&self.tenant).await? else { return Ok(false) };
        let mut early = Self { call, tenant: self.tenant.clone() };
        let find = move |directory: &Directory<'_>| {
            let group = directory.require(Kind::Group, &id)?;
            Ok(directory.parents_of_other_form(&group)?.is_empty().then_some(group))
        };
        let Ok(Some(group)) = early.read(find).await else { return Ok(false) };
        let Entry { id, object, relation, .. } = group.clone();
        early.deprovision(Deprovision { id, object, relation, max: limit::UPDATES_MAX as u64 }).await?;
        let member = group.subject();
        let joined_meanwhile = self.read(move |directory| directory.parents_of_other_form(&group)).await?;
        self.leave(joined_meanwhile, &member).await?;
        Ok(true)
    }

    /// Deactivates a user under all its names, and offboards those other than its object. Returns the refusal if a lock keeps one.
    async fn delete_aliases(&mut self, user: &Entry) -> Result<Option<Error>, Error> {
        let id = user.id.clone();
        let found = user.clone();
        let has_aliases = move |directory: &Directory<'_>| {
            let Directory { rows, tenant, .. } = directory;
            Ok(!rows.scim_aliases(tenant, &found.id)?.is_empty() || !other_names(rows, tenant, &found)?.is_empty())
        };
        if !self.read(has_aliases).await? {
            return Ok(None);
        }
        self.edit(protocol::Kind::User, id.as_str(), || Ok(Edit::Remove(Removals::deactivation()))).await?;
        // Such a name cannot be offboarded, because its grants may be the other user's.
        let user = user.clone();
        for name in self.read(move |directory| directory.claimed_by_others(&user)).await? {
            restrictions::deactivate(&self.call, &self.tenant, name, Owner::DeletedUser).await?;
        }
        let mut kept = Vec::new();
        let mut refusal = None;
        loop {
            let owner = id.clone();
            let skipped = kept.clone();
            let next = move |directory: &Directory<'_>| {
                let Directory { rows, tenant, .. } = directory;
                let aliases = rows.scim_aliases(tenant, &owner)?;
                let Some(alias) = aliases.into_iter().rfind(|alias| !skipped.contains(alias)) else { return Ok(None) };
                Ok(Some((rows.deactivation(tenant, &alias)?.is_some(), alias)))
            };
            let Some((is_deactivated, alias)) = self.read(next).await? else { return Ok(refusal) };
            if is_deactivated {
                self.revoke_rights(Subject::Object(alias.clone())).await?;
            }
            let max = if is_deactivated { limit::UPDATES_MAX as u64 } else { 0 };
            match self.deprovision(Deprovision { id: id.clone(), object: alias.clone(), relation: None, max }).await {
                Err(error) if error.details().reason.as_deref() == Some("WOULD_LIFT_LOCK") => {
                    kept.push(alias);
                    refusal = Some(error);
                }
                // The alias or the user has changed meanwhile. The client must not conclude that the user is gone.
                Err(error) if is_outdated(&error) || error.details().code == Code::NotFound => {
                    return Err(error.with(|details| details.code = Code::Unavailable));
                }
                done => done?,
            }
        }
    }

    async fn revoke_rights(&mut self, subject: Subject) -> Result<(), Error> {
        let rights = GrantFilter { subject: Some(subject), role: None, scope: Some(Right::scope(&self.tenant)) };
        self.renew_deadline();
        let call = self.call.in_force_here();
        if call.may_have_rights(&rights).await? {
            let revoke = RevokeByFilter { filter: rights };
            call.write_with_new_key(TenantId::system(), crate::Transaction::default(), revoke).await?;
        }
        Ok(())
    }

    async fn deprovision(&mut self, batch: Deprovision) -> Result<(), Error> {
        while self.write(self.tenant.clone(), batch.clone()).await?.outcome.more {}
        Ok(())
    }

    /// `Deprovision` finds only the parents with the group's own type and relation, and the settings may have changed in between.
    async fn leave_parents_of_other_form(&mut self, group: Entry) -> Result<(), Error> {
        let member = group.subject();
        let deletion = Deprovision {
            id: group.id.clone(),
            object: group.object.clone(),
            relation: group.relation.clone(),
            max: 1,
        };
        let child = group.clone();
        let parents = self.read(move |directory| directory.parents_of_other_form(&child)).await?;
        if !parents.is_empty() {
            // Before cluster version 13, a lock on one of them refuses the deletion, and could not once the group has left.
            let request = self.call.write_request(self.tenant.clone(), None, deletion.proposal().untyped()).await?;
            self.call.dry_run(request).await?;
            // Members that stayed would escape the parents' bans, and still have the group's own access.
            self.remove_all_members(&group).await?;
        }
        self.leave(parents, &member).await
    }

    /// Also removes those that SCIM did not add.
    async fn remove_all_members(&mut self, group: &Entry) -> Result<(), Error> {
        let Some(relation) = &group.relation else { return Ok(()) };
        let mut after: Option<Vec<u8>> = None;
        loop {
            let object = group.object.clone();
            let relation = relation.clone();
            let next = move |directory: &Directory<'_>| {
                Ok(directory.rows.scim_members(
                    directory.tenant,
                    &object,
                    &relation,
                    after.as_deref(),
                    limit::UPDATES_MAX,
                )?)
            };
            let page = self.read(next).await?;
            if !page.items.is_empty() {
                self.write(self.tenant.clone(), plan::removal(group.clone(), page.items)).await?;
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    async fn leave(&mut self, parents: Vec<Entry>, member: &Subject) -> Result<(), Error> {
        for parent in parents {
            let removal = plan::removal(parent, vec![member.clone()]);
            // A parent that was deleted meanwhile has no members left.
            if let Err(error) = self.write(self.tenant.clone(), removal).await
                && !is_outdated(&error)
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

impl From<protocol::Error> for Error {
    fn from(problem: protocol::Error) -> Self {
        let reason = if problem.error_type == ErrorType::TooMany { "TOO_MANY" } else { "INVALID_FIELD" };
        Self::new(Code::InvalidArgument, reason, problem.detail).with(|details| {
            details.metadata.insert(SCIM_TYPE.to_owned(), problem.error_type.as_str().to_owned());
        })
    }
}

fn stored_kind(kind: protocol::Kind) -> Kind {
    match kind {
        protocol::Kind::User => Kind::User,
        protocol::Kind::Group => Kind::Group,
    }
}

pub(crate) fn protocol_kind(kind: Kind) -> protocol::Kind {
    match kind {
        Kind::User => protocol::Kind::User,
        Kind::Group => protocol::Kind::Group,
    }
}

/// Parses an ID. No entry has one that is not a label.
fn label(id: &str) -> Option<Label> {
    Label::new(id).ok()
}
