//! Decides a write on this node's replica without proposing it.

use portcullis_lease::Fault;
use portcullis_machine::command::{Adds, Parties, Scope, Update};
use portcullis_machine::elevation::{Elevation, EndGrant, Ending};
use portcullis_machine::idp::IdpCommand;
use portcullis_machine::{Command, Impact, Outcome, Precondition, Refusal, VERSION_SUPPORTED, since};
use portcullis_model::{Revision, TenantId, Verdict, Verified};
use tokio::time::Instant;

use crate::Admission;
use crate::facets::Writes;
use crate::read::past::blocking;
use crate::read::view::{Freshness, ViewError};
use crate::write::propose::WriteError;
use crate::write::write_request::WriteRequest;

impl Writes<'_> {
    /// Returns what the state machine would answer to a write now. Concurrent writes may be partly reflected.
    pub async fn dry_run(
        self,
        request: WriteRequest,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<Result<Outcome, Refusal>, ViewError> {
        let tenant = &request.tenant;
        let is_of_one_tenant = *tenant != TenantId::system()
            && request.preconditions.iter().filter_map(Precondition::tenant).all(|named| named == tenant);
        let (revision, reader) = if freshness == Freshness::Linearizable && is_of_one_tenant {
            (self.node.reads().tenant_rows(tenant, deadline).await?.revision(), self.node.group.reader_of(tenant))
        } else {
            (self.node.reads().source(freshness, deadline).await?.revision(), self.node.reader.clone())
        };
        let next = Revision(revision.0 + 1);
        let version = self.node.active_version().unwrap_or(VERSION_SUPPORTED);
        if let Err(refusal) = request.check_containers(version) {
            return Ok(Err(refusal));
        }
        let envelope = request.stamp(version, self.node.wall(), [0; 16], [0; 16]);
        let decided = blocking(move || Ok(reader.dry_run(next, &envelope))).await?;
        decided.map_err(|error| ViewError::failed(&error))
    }

    /// Returns what each update may do to access, in this replica's latest state.
    pub async fn classify(self, tenant: TenantId, updates: Vec<Update>) -> Result<Vec<Impact>, ViewError> {
        let reader = self.node.group.reader_of(&tenant);
        let impacts = blocking(move || Ok(reader.classify(&tenant, &updates))).await?;
        impacts.map_err(|error| ViewError::failed(&error))
    }

    /// Gives a write the token groups of its caller, and an agent's user. If the cluster's version lacks a rule that may refuse the
    /// write, that rule is tested on this replica instead.
    pub async fn admit(
        self,
        request: &mut WriteRequest,
        caller: &Admission,
        deadline: Instant,
    ) -> Result<(), WriteError> {
        if self.node.process.faults.has(Fault::NoAdmission) {
            return Ok(());
        }
        let version = self.node.active_version().unwrap_or(VERSION_SUPPORTED);
        if let Some(user) = caller.other_party() {
            // All its users would share the right, and `system` does not see that a tenant or a shard restricts this user.
            if request.tenant == TenantId::system() && is_self_service(request.proposal.command()) {
                return Err(WriteError::RightLost(
                    "a token that a user delegated to an agent may not request or extend rights in `system`: let a \
                     person request them, with the agent as `--beneficiary`"
                        .to_owned(),
                ));
            }
            if version >= since::AGENT_USERS {
                request.preconditions.push(Precondition::AgentUser(Box::new(user.clone())));
            } else if !only_restricts(request.proposal.command()) {
                return Err(WriteError::RightLost(format!(
                    "a token that a user delegated to an agent may only revoke, lock and deactivate until cluster \
                     version {} is active, and the active version is {version}: upgrade every node",
                    since::AGENT_USERS
                )));
            }
        }
        let groups = caller.token_groups();
        let mut groups = (!groups.is_empty()).then(|| Precondition::TokenGroups(groups.to_vec()));
        let freshness = if version >= since::ADMISSION {
            request.preconditions.extend(groups.take());
            if version >= since::RELAY_AS_RIGHT { None } else { precheck_v11(request) }
        } else {
            needs_precheck_v10(request, groups.is_some()).then_some(Freshness::Linearizable)
        };
        let Some(freshness) = freshness else { return Ok(()) };
        let failed = |error: &dyn std::fmt::Display| WriteError::Failed(error.to_string());
        let unproven = |error| if let ViewError::NotFresh(_) = error { WriteError::NoLeader } else { failed(&error) };
        if matches!(freshness, Freshness::MinimizeLatency) {
            // The rows are then out of date only behind a long command.
            self.node.reach_fresh(deadline).await.map_err(unproven)?;
        }
        let revision = self.node.reads().source(freshness, deadline).await.map_err(unproven)?.revision();
        let mut envelope = request.clone().stamp(version, self.node.wall(), [0; 16], [0; 16]);
        envelope.preconditions.extend(groups);
        let reader = self.node.reader.clone();
        let refusal = blocking(move || Ok(reader.admit(Revision(revision.0 + 1), &envelope))).await;
        let refusal = refusal.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
        refusal.map_or(Ok(()), |refusal| Err(WriteError::Refused { revision, refusal }))
    }
}

fn is_self_service(command: &Command) -> bool {
    matches!(
        command,
        Command::Elevate(Elevation::Request(_) | Elevation::RequestWithKeepAlive(_) | Elevation::Extend(_))
    )
}

/// Returns whether a command can neither give access nor lift a restriction, so that it is safe without an agent's user.
fn only_restricts(command: &Command) -> bool {
    matches!(
        command,
        Command::RevokeGrants(_)
            | Command::RevokeByFilter(_)
            | Command::CreateLock(_)
            | Command::DeactivateSubject(_)
            | Command::OffboardSubject(_)
            | Command::OffboardKeepingLinks(_)
            | Command::Elevate(
                Elevation::End(EndGrant { how: Ending::Relinquish, .. }) | Elevation::Close(_) | Elevation::Revoke(_)
            )
    ) || matches!(command, Command::Idp(step) if matches!(**step, IdpCommand::DeactivateAlias(_)))
}

/// Returns the rows on which to test a write that the rules for relays or for emergency access may refuse. A retraction or a
/// shorter duration may remove access, so it does not wait for long commands.
#[expect(clippy::wildcard_enum_match_arm, reason = "those rules apply only to reviews and retractions")]
fn precheck_v11(request: &WriteRequest) -> Option<Freshness> {
    let Command::Elevate(step) = request.proposal.command() else { return None };
    let is_relayed = request.actor.on_behalf_of.is_some();
    let review = match step {
        Elevation::Review(review) => review,
        Elevation::ReviewRenewal(renewal) => &renewal.review,
        Elevation::RetractReview(_) if is_relayed => return Some(Freshness::MinimizeLatency),
        _ => return None,
    };
    match review.verdict {
        Verdict::Deny => None,
        Verdict::Approve if review.shorter_ms.is_some() && !is_relayed => Some(Freshness::MinimizeLatency),
        Verdict::Approve => Some(Freshness::Linearizable),
    }
}

/// Returns whether admission may refuse a write that `apply` accepts up to cluster version 10.
fn needs_precheck_v10(request: &WriteRequest, has_groups: bool) -> bool {
    let declaration = request.proposal.declaration();
    let is_system = request.tenant == TenantId::system();
    // Any write to a tenant might lift a lock on its caller. A lock in `system` blocks the call, but rights over a tenant are
    // given there too.
    let gives_rights = declaration.adds != Adds::Not
        && request.preconditions.iter().any(|precondition| matches!(precondition, Precondition::NotSuspended(_)));
    // These can take the last key of the administrators, or lift a restriction on the caller's key.
    let concerns_keys = matches!(request.actor.verified, Verified::ApiKey(_))
        && declaration.scope == Scope::Tenant
        && (is_system || matches!(request.proposal.command(), Command::DeleteLock(_) | Command::ReactivateSubject(_)));
    declaration.parties != Parties::None || has_groups && (!is_system || gives_rights) || concerns_keys
}
