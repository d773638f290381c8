//! Keeps a caller that a shard blocks from changing the rights over that shard's tenants, which the root stores.
//!
//! Only the shard knows its blocks, so the node that authorizes it asks each shard that a write to `system` may affect. The cluster's administrators
//! are exempt, and a write that only ends access goes ahead without the answer of a shard that is unreachable.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use portcullis_machine::command::Adds;
use portcullis_machine::elevation::{Elevation, Extension, RequestAccess};
use portcullis_machine::{Command, key_object, key_of_secret};
use portcullis_model::{Actor, GroupId, Object, Revision, Right, Subject, TenantId, limit};
use tokio::time::Instant;

use super::suspension::key_of;
use super::{Admission, RightsError};
use crate::facets::Auth;
use crate::read::list::Source;
use crate::read::view::ViewError;
use crate::shards::{Location, Suspect};
use crate::write::propose::WriteError;
use crate::write::write_request::WriteRequest;

/// The rights with which a caller changes those of others.
const OVER_RIGHTS: [Right; 5] = [Right::Grant, Right::Revoke, Right::Write, Right::Define, Right::Review];
/// How long a revocation waits for a shard's answer.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(2);

impl<'n> Auth<'n> {
    /// Fails if the write may change the rights over a tenant whose shard blocks the caller.
    pub fn check_blocks(
        self,
        admission: &'n Admission,
        write: &'n WriteRequest,
        deadline: Instant,
    ) -> BoxFuture<'n, Result<(), WriteError>> {
        async move {
            let Some(request) = admission.decided.as_ref().map(|decided| &decided.request) else { return Ok(()) };
            let command = write.proposal.command();
            let system = TenantId::system();
            let is_over_rights = request.needs.iter().any(|right| OVER_RIGHTS.contains(right));
            if !(command.waits_for_shards(&write.tenant)
                && (is_over_rights || request.needs.is_empty())
                && self.node.shards().exist().await.map_err(WriteError::Unreachable)?)
            {
                return Ok(());
            }
            let Subject::Object(caller) = &admission.actor.caller else { return Ok(()) };
            let over = if is_over_rights {
                Some(Right::scope(&request.tenant))
            } else {
                self.scope_of_another(&admission.actor, command, deadline).await?
            };
            let Some(over) = over else { return Ok(()) };
            let other = request.on_behalf_of.iter().map(|other| (other, [].as_slice()));
            let user = admission.other_party().map(|user| (&user.subject, user.groups.as_slice()));
            for holder in std::iter::once((caller, admission.token_groups())).chain(other).chain(user) {
                // An administrator's API key may be narrower than its owner.
                let is_exempt = self.holds_right(holder, Right::Administer, &system, None, deadline).await?
                    && (holder.0 != caller
                        || self
                            .admit_as(admission, None, &[Right::Administer], system.clone(), deadline)
                            .await
                            .is_ok());
                if !is_exempt {
                    let source = self.system_rows(command, deadline).await?;
                    let shards = self.affected_shards(&source, &over, command)?;
                    let asked = shards
                        .into_iter()
                        .map(|(shard, tenant)| self.ask_about(holder.0, admission, write, shard, tenant, deadline));
                    try_join_all(asked).await?;
                }
            }
            Ok(())
        }
        .boxed()
    }

    /// For a write that needs no right, returns the scope in which it changes the access of another subject or API key. A block
    /// follows the caller and its key, so what it does to its own access needs no answer from a shard.
    async fn scope_of_another(
        self,
        actor: &Actor,
        command: &Command,
        deadline: Instant,
    ) -> Result<Option<Object>, ViewError> {
        let system = TenantId::system();
        let of_another = |subject: &Subject, scope: &Object| match key_of_secret(subject) {
            Some(key) => key_of(actor).is_some_and(|own| key_object(own) != key).then(|| Right::scope(&system)),
            None => (*subject != actor.caller).then(|| scope.clone()),
        };
        let requested = |it: &RequestAccess| of_another(&Subject::Object(it.beneficiary.clone()), &it.scope);
        #[expect(clippy::wildcard_enum_match_arm, reason = "every other command needs a right, or changes no grant")]
        let changed = match command {
            Command::CreateGrant(it) => return Ok(of_another(&it.subject, &it.scope)),
            Command::Elevate(Elevation::Grant(it)) => return Ok(of_another(&it.grant.subject, &it.grant.scope)),
            Command::Elevate(Elevation::Request(it)) => return Ok(requested(it)),
            Command::Elevate(Elevation::RequestWithKeepAlive(it)) => return Ok(requested(&it.request)),
            // A keep-alive only keeps the agreed end, and must not depend on every shard.
            Command::Elevate(Elevation::Extend(it)) if it.how != Extension::KeepAlive => Some(&it.grant),
            Command::Elevate(Elevation::End(it)) => Some(&it.grant),
            // These are the secrets of one key.
            Command::RevokeGrants(it) => it.ids.iter().next(),
            _ => None,
        };
        let Some(id) = changed else { return Ok(None) };
        let source = self.system_rows(command, deadline).await?;
        Ok(self.node.reads().grant(&source, &system, id)?.found.and_then(|it| of_another(&it.subject, &it.scope)))
    }

    async fn system_rows(self, command: &Command, deadline: Instant) -> Result<Source, ViewError> {
        let (reads, system) = (self.node.reads(), TenantId::system());
        let rows = if only_ends(command) {
            reads.rows_for_removal(&system, deadline).await
        } else {
            reads.tenant_rows(&system, deadline).await
        };
        rows.map(Source::from)
    }

    /// Returns the shards whose tenants a write may affect, each with one of those. `over` is the scope that authorized it.
    #[expect(clippy::wildcard_enum_match_arm, reason = "any other write counts for the scope that authorized it")]
    fn affected_shards(
        self,
        source: &Source,
        over: &Object,
        command: &Command,
    ) -> Result<BTreeMap<GroupId, TenantId>, ViewError> {
        let reads = self.node.reads();
        let system = TenantId::system();
        let mut scopes = Vec::new();
        match command {
            Command::RevokeGrants(revoke) => {
                for id in &revoke.ids {
                    scopes.extend(reads.grant(source, &system, id)?.found.map(|grant| grant.scope));
                }
            }
            Command::RevokeByFilter(revoke) => {
                let grants = reads.grants(source, &system, &revoke.filter, true, None, limit::ENDED_BY_FILTER_MAX)?;
                scopes.extend(grants.found.items.into_iter().map(|grant| grant.scope));
            }
            _ => scopes.push(over.clone()),
        }
        scopes.sort_unstable();
        scopes.dedup();
        let directory = self.node.process.directory();
        let mut shards = BTreeMap::new();
        for Object { object_type, key } in scopes {
            match key.as_str().parse::<TenantId>() {
                Ok(tenant)
                    if object_type == Right::object_type()
                        && tenant != system
                        && !self.node.shards().has_children(source, &tenant)? =>
                {
                    let shard = if self.node.is_root() {
                        self.node.shards().placement(&tenant)?.map(|placed| placed.shard)
                    } else {
                        directory.tenants.get(&tenant).copied()
                    };
                    shards.extend(shard.map(|shard| (shard, tenant)));
                }
                Ok(_) | Err(_) => {
                    return Ok(directory.tenants.iter().map(|(tenant, shard)| (*shard, tenant.clone())).collect());
                }
            }
        }
        Ok(shards)
    }

    async fn ask_about(
        self,
        subject: &Object,
        admission: &Admission,
        write: &WriteRequest,
        shard: GroupId,
        tenant: TenantId,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        let only_ends = only_ends(write.proposal.command());
        let now = Instant::now();
        let soon = now + REVOCATION_TIMEOUT.min(deadline.saturating_duration_since(now) / 2);
        // Without rights to suspend, only a block makes the answer positive.
        let suspect = Suspect {
            tenant,
            subject: subject.clone(),
            groups: Vec::new(),
            needs: Vec::new(),
            is_lockable: false,
            key: key_of(&admission.actor).map(key_object),
            location: Location { epoch: Revision::default(), shard },
        };
        match self.ask_owner(suspect, if only_ends { soon } else { deadline }).await {
            Ok(false) => Ok(()),
            Ok(true) => Err(WriteError::RightLost(format!(
                "`{subject}` is blocked in shard `{}`, so it may not change the rights over its tenants: see `shard status`",
                self.node.process.directory().name_of(shard)
            ))),
            Err(RightsError::Shard(_)) if only_ends => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// A command that adds no rows can still give access, as the lifting of a lock does.
fn only_ends(command: &Command) -> bool {
    command.declaration().adds == Adds::Not && command.write_set(&TenantId::system()).may_add.is_empty()
}
