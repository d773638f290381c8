//! The operations of SCIM on users and groups. `docs/scim.md` describes them.
//!
//! A write is computed from a snapshot, and names the version that it read. If another request has changed that version, the
//! state machine refuses the write and it is computed again, so requests at different nodes lose no update.

mod directory;
mod list;
pub(crate) mod naming;
mod plan;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use portcullis_machine::Outcome;
use portcullis_machine::idp::{Deprovision, Entry, Expected, Kind, Provision, Step};
use portcullis_model::{GrantFilter, Label, TenantId, limit};
use portcullis_node::{Action, Right, Written};
use portcullis_scim::{self as protocol, ErrorType, Query};
use portcullis_wire as wire;
use tokio::time::Instant;

use crate::call::Call;
use crate::identity_providers::{self, action, is_outdated};
use crate::{Code, Error, Request, Service, error};
use directory::Directory;
use plan::Edit;
pub(crate) use plan::profile;

/// The key of the `scimType` in the metadata of an error.
pub const SCIM_TYPE: &str = "scimType";
/// How long a request is computed again while others change what it read, or searches without an index.
const WORK_TIMEOUT: Duration = Duration::from_secs(30);

/// A request of a SCIM client.
pub struct ScimRequest {
    /// The tenant; empty for the caller's default.
    pub tenant: String,
    /// The URL that ends in `/scim/v2`.
    pub base: String,
    /// What to do.
    pub operation: ScimOperation,
    /// The parameters.
    pub query: Query,
    /// The body.
    pub body: Bytes,
}

/// An operation, with the kind and the ID that it acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScimOperation {
    /// Only requires that the caller may use SCIM.
    Authorize,
    /// Lists one kind, or both.
    List(Option<protocol::Kind>),
    /// Creates a resource.
    Create(protocol::Kind),
    /// Returns a resource.
    Get(protocol::Kind, String),
    /// Replaces a resource.
    Replace(protocol::Kind, String),
    /// Changes a resource.
    Patch(protocol::Kind, String),
    /// Deletes a resource.
    Delete(protocol::Kind, String),
}

/// The result of an operation.
#[derive(Debug, Default)]
pub struct ScimResponse {
    /// The URL of the resource.
    pub location: Option<String>,
    /// The JSON of the resource or the list.
    pub body: Option<String>,
}

/// An authorized request. Each of its reads and writes has a deadline of its own, because a large group takes many.
struct Session {
    call: Call<()>,
    tenant: TenantId,
}

impl Service {
    /// Executes a SCIM request. A write returns once it is visible on every node.
    pub async fn scim(&self, request: Request<ScimRequest>) -> Result<ScimResponse, Error> {
        let (call, ScimRequest { tenant, base, operation, query, body }) = Call::new(self, request).await?.split();
        let mut session = Session { call, tenant: wire::tenant(&tenant).map_err(error::field)? };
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
                let id = session.call.node.new_key().to_string();
                session.edit(kind, &id, body, Edit::create).await?;
                (kind, id)
            }
            ScimOperation::Replace(kind, id) => {
                session.edit(kind, &id, body, Edit::replace).await?;
                (kind, id)
            }
            ScimOperation::Patch(kind, id) => {
                session.edit(kind, &id, body, Edit::patch).await?;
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

    async fn write(&mut self, tenant: TenantId, action: Action) -> Result<Written, Error> {
        self.renew_deadline();
        self.call.write_with_new_key(tenant, crate::Transaction::default(), action).await
    }

    fn renew_deadline(&mut self) {
        self.call.deadline = self.call.deadline.max(Instant::now() + Duration::from_millis(limit::CHECK_DEADLINE_MS));
    }

    async fn edit(
        &mut self,
        kind: protocol::Kind,
        id: &str,
        body: Bytes,
        parse: fn(protocol::Kind, &[u8]) -> Result<Edit, protocol::Error>,
    ) -> Result<(), Error> {
        let (id, end): (Arc<str>, _) = (id.into(), Instant::now() + WORK_TIMEOUT);
        loop {
            let (id, body) = (Arc::clone(&id), body.clone());
            let planned =
                self.read(move |directory| directory.plan(stored_kind(kind), &id, parse(kind, &body)?)).await?;
            match self.provision(planned).await {
                Err(error) if is_outdated(&error) && Instant::now() < end => {}
                Err(error) if is_outdated(&error) => return Err(error.with(|details| details.code = Code::Unavailable)),
                done => return done,
            }
        }
    }

    /// Writes the commands in order. One that expects a version gets that of the command before it.
    async fn provision(&mut self, commands: Vec<Provision>) -> Result<(), Error> {
        let mut previous = None;
        for mut command in commands {
            if let (Expected::At(_), Some(revision)) = (command.expected, previous) {
                command.expected = Expected::At(revision);
            }
            previous = Some(self.write(self.tenant.clone(), action(Step::Provision(command))).await?.revision);
        }
        Ok(())
    }

    /// The entry goes last, so a client that is interrupted still finds it and repeats the request.
    async fn delete(&mut self, kind: Kind, id: String) -> Result<(), Error> {
        let entry = self.read(move |directory| directory.require(kind, &id)).await?;
        if kind == Kind::User {
            let rights =
                GrantFilter { subject: Some(entry.subject()), role: None, scope: Some(Right::scope(&self.tenant)) };
            self.write(TenantId::system(), Action::RevokeByFilter(rights)).await?;
        } else {
            self.leave_parents_of_other_form(entry.clone()).await?;
        }
        let Entry { id, object, relation, .. } = entry;
        let batch = action(Step::Deprovision(Deprovision { id, object, relation, max: limit::UPDATES_MAX as u64 }));
        while let Outcome::Deleted { more: true, .. } = self.write(self.tenant.clone(), batch.clone()).await?.outcome {}
        Ok(())
    }

    /// `Deprovision` finds only the parents with the group's own type and relation, and the settings may have changed in between.
    async fn leave_parents_of_other_form(&mut self, group: Entry) -> Result<(), Error> {
        let member = group.subject();
        let parents = self.read(move |directory| directory.parents_of_other_form(&group)).await?;
        for Entry { id, object, relation, .. } in parents {
            let removal = Provision {
                id,
                object,
                relation,
                expected: Expected::Any,
                profile: None,
                is_active: true,
                add: Vec::new(),
                remove: vec![member.clone()],
                only_restricts: true,
            };
            // A parent that was deleted meanwhile has no members left.
            if let Err(error) = self.write(self.tenant.clone(), action(Step::Provision(removal))).await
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
