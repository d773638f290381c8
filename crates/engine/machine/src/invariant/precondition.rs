//! Preconditions that are checked before a command is applied.

use portcullis_model::{GrantId, RelationshipFilter, Revision, RoleId, TenantId, TupleFilter};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Stop};
use crate::{Command, FailedGuard, Guards, NotSuspended, Observed, Refusal, State};

/// A condition on the state. A command whose conditions do not all hold is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Precondition {
    Exists(Target),
    Missing(Target),
    /// The target was last changed at this revision.
    At(Target, Revision),
    /// The command removes no access, so it may be acknowledged before it is visible on every node.
    OnlyAdds,
    /// No caller has lost a right after this revision, at which the request was authorized.
    RightsSince(Revision),
    /// No subject has lost access in this tenant after this revision, at which the caller's own access was checked.
    HoldingsSince(TenantId, Revision),
    /// No lock or deactivation has suspended the caller's rights since it was authorized.
    NotSuspended(NotSuspended),
    /// What the handler read is still true.
    Observed(Box<Observed>),
    /// The command's tenant was created at or before this revision, so it is not a later one with the same name.
    TenantCreatedBy(Revision),
    /// The groups in the caller's token, for [admission](super::admission). They travel here because a precondition is neither
    /// in the change record nor in the digest of the request.
    TokenGroups(Vec<portcullis_model::Object>),
    /// The user who delegated the caller's token. It travels like the groups, and only ever restricts the caller.
    AgentUser(Box<crate::Party>),
    /// Checks that the leader has evaluated for the revision just before this entry.
    Guards(Box<Guards>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    Role(RoleId),
    /// A grant, live or not.
    Grant(GrantId),
    /// Any relationship that matches. It has no revision: [`Precondition::At`] on it never holds.
    Relationship(RelationshipFilter),
    /// Like `Relationship`, with a richer filter.
    Tuples(TupleFilter),
}

/// What a precondition expected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    Exists,
    Missing,
    /// That it was last changed at a revision.
    At {
        expected: Revision,
        /// The revision at which it was last changed, if it exists.
        actual: Option<Revision>,
    },
    /// That it was last changed at a revision, although the target has no revisions.
    Unversioned,
    /// That a guard allows.
    Allows(FailedGuard),
}

impl std::fmt::Display for Expected {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Exists => f.write_str("does not exist"),
            Self::Missing => f.write_str("exists"),
            Self::At { expected, actual: Some(actual) } => {
                write!(f, "was last changed at revision {actual}, not {expected}: read it again and retry")
            }
            Self::At { expected, actual: None } => write!(f, "does not exist, but was expected at revision {expected}"),
            Self::Unversioned => f.write_str("has no revision: require that it exists, or that none does"),
            Self::Allows(failed) => failed.fmt(f),
        }
    }
}

impl Precondition {
    /// Returns what the precondition is about, if a caller can state it and it is no guard.
    pub fn target(&self) -> Option<&Target> {
        match self {
            Self::Exists(target) | Self::Missing(target) | Self::At(target, _) => Some(target),
            Self::OnlyAdds
            | Self::RightsSince(_)
            | Self::HoldingsSince(..)
            | Self::NotSuspended(_)
            | Self::Observed(_)
            | Self::TenantCreatedBy(_)
            | Self::TokenGroups(_)
            | Self::AgentUser(_)
            | Self::Guards(_) => None,
        }
    }

    /// Returns the tenant that it names, which need not be that of its command.
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::HoldingsSince(tenant, _) | Self::NotSuspended(NotSuspended { tenant, .. }) => Some(tenant),
            Self::Observed(observed) => Some(&observed.tenant),
            Self::Exists(_)
            | Self::Missing(_)
            | Self::At(..)
            | Self::OnlyAdds
            | Self::RightsSince(_)
            | Self::TenantCreatedBy(_)
            | Self::TokenGroups(_)
            | Self::AgentUser(_)
            | Self::Guards(_) => None,
        }
    }

    pub(crate) fn check<S: State>(&self, context: &Context<'_, S>, command: &Command) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *context;
        let (target, expected) = match self {
            Self::TokenGroups(_) | Self::AgentUser(_) => return Ok(()),
            Self::Guards(guards) => return guards.check(state),
            Self::OnlyAdds => return command.check_only_adds(state, tenant),
            Self::RightsSince(authorized_at) => return check_reduced(state.rights_reduced()?, *authorized_at),
            Self::NotSuspended(condition) => return condition.check(context),
            Self::HoldingsSince(of, authorized_at) => {
                // A tenant that was deleted and recreated has lost all earlier access.
                let made = state.tenant(of)?.map_or_default(|tenant| tenant.created);
                return check_reduced(state.holdings_reduced(of)?.max(made), *authorized_at);
            }
            Self::Observed(observed) if observed.holds_in(state, context.version)? => return Ok(()),
            Self::Observed(_) => return Err(Refusal::RightsChanged(state.rights_reduced()?).into()),
            Self::TenantCreatedBy(revision) => {
                let is_same = state.tenant(tenant)?.is_some_and(|tenant| tenant.created <= *revision);
                return if is_same { Ok(()) } else { Err(Refusal::TenantMissing(tenant.clone()).into()) };
            }
            Self::Exists(target) => (target, None),
            Self::Missing(target) => (target, Some(None)),
            Self::At(target, revision) => (target, Some(Some(*revision))),
        };
        let (exists, actual) = target.find(state, tenant, expected.is_none())?;
        let expected = match expected {
            None if exists => return Ok(()),
            None => Expected::Exists,
            Some(None) if !exists => return Ok(()),
            Some(None) => Expected::Missing,
            Some(Some(revision)) if actual == Some(revision) => return Ok(()),
            Some(Some(_)) if exists && actual.is_none() => Expected::Unversioned,
            Some(Some(expected)) => Expected::At { expected, actual },
        };
        Err(Stop::Refused(target.refusal(expected)))
    }
}

fn check_reduced(reduced: Revision, authorized_at: Revision) -> Result<(), Stop> {
    if reduced > authorized_at { Err(Refusal::RightsChanged(reduced).into()) } else { Ok(()) }
}

impl Target {
    /// Returns a target for the filter, using the encoding that the oldest nodes can read where possible.
    pub fn tuples(filter: TupleFilter) -> Self {
        match filter.simple() {
            Some(simple) => Self::Relationship(simple),
            None => Self::Tuples(filter),
        }
    }

    /// A relationship that an offboarding kept is no membership that `must_exist`, but it is a ban that must not.
    fn find<S: State>(&self, state: &S, tenant: &TenantId, must_exist: bool) -> Result<(bool, Option<Revision>), Stop> {
        let exists = |filter: &TupleFilter| -> crate::Read<bool> {
            Ok(if must_exist && state.active_version()? >= crate::since::KEPT_RELATIONSHIPS {
                !state.unmarked(tenant, filter, 1)?.is_empty()
            } else {
                !state.relationships(tenant, filter, 1)?.is_empty()
            })
        };
        Ok(match self {
            Self::Role(role) => {
                let modified = state.role(tenant, role)?.map(|role| role.modified);
                (modified.is_some(), modified)
            }
            Self::Grant(grant) => {
                let modified = state.grant(tenant, grant)?.map(|grant| grant.modified);
                (modified.is_some(), modified)
            }
            Self::Relationship(filter) => (exists(&filter.into())?, None),
            Self::Tuples(filter) => (exists(filter)?, None),
        })
    }

    pub(crate) fn refusal(&self, expected: Expected) -> Refusal {
        match self {
            Self::Role(role) => Refusal::PreconditionFailed { what: format!("role `{role}`"), expected },
            Self::Grant(grant) => Refusal::PreconditionFailed { what: format!("grant `{grant}`"), expected },
            Self::Relationship(filter) => Refusal::filter(&filter.into(), expected),
            Self::Tuples(filter) => Refusal::filter(filter, expected),
        }
    }
}
