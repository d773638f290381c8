//! The facts that each command declares, and the macro that derives everything else from them.

use portcullis_model::Object;

use super::{ImportRecords, Links, ReplaceSubjects, SetRisk, Update, WriteSchema};
use crate::elevation::{ReviewRequest, RevokeLabelled};
use crate::idp::Provision;

/// What is known about a command without reading the state. Only `since` and `parties` have defaults, so a new command must decide the rest.
#[derive(Clone, Copy, Debug)]
pub struct Declaration<'a> {
    /// The cluster version that must be active. It is above the minimum only for a command that the previous release lacks.
    pub since: u32,
    pub scope: Scope,
    pub adds: Adds,
    pub quota: QuotaClass<'a>,
    pub time: TimeUse,
    pub parties: Parties,
    pub(crate) intent: Intent<'a>,
}

/// Who must be neither locked nor deactivated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parties {
    /// Nobody: the caller acts by a right, which a restriction suspends.
    None,
    /// The holder of a grant that the command extends or consumes.
    Holder,
    /// The caller, its key and the subject that it acts for.
    Caller,
    /// Like `Caller`, unless the command gives up that subject's own access.
    CallerUnlessHolder,
    /// `Caller`, `Holder`, and the requester and the approvers of a request that the command approves.
    Everyone,
}

impl Declaration<'_> {
    /// Declares the parties of a command that a caller can send without a right that a lock suspends.
    pub(crate) fn involving(self, parties: Parties) -> Self {
        Self { parties, ..self }
    }
}

/// Where a command may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only in the root's `system`: it manages the cluster or its directory.
    Cluster,
    /// Like `Cluster`, and it changes the rights of callers, so it is acknowledged when every shard has copied it.
    Rights,
    /// Only in `system`, in any shard: it manages that Raft group or its tenants, or the leader issues it across tenants.
    Shard,
    /// In any tenant, and it changes no other.
    Tenant,
}

/// Whether a command adds access or data. This decides its priority, and whether it may be acknowledged early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adds {
    /// It only adds, so delayed visibility is harmless.
    Only,
    /// It adds, and may also revoke access.
    Also,
    /// It does not add, or must be applied even when space is low.
    Not,
}

/// How a command's [`Demand`](crate::Demand) on the quotas is found.
#[derive(Clone, Copy, Debug)]
pub enum QuotaClass<'a> {
    /// No quota measures its rows.
    Free,
    /// It adds to the measured storage.
    Bytes,
    /// It adds a live grant.
    Grant,
    /// It may do nothing but narrow access, so no quota refuses it.
    Narrows,
    /// It replaces a role, and may set whether that is elevated-only.
    Role(&'a super::UpdateRole, Option<bool>),
    RoleEdit(&'a crate::elevation::EditRole),
    /// It writes an entitlement, and may set whether that is strict.
    Entitlement(&'a crate::elevation::PutEntitlement, Option<bool>),
    EntitlementEdit(&'a crate::elevation::EditEntitlement),
    /// It adds a grant if it approves a request.
    Approval,
    Review(&'a ReviewRequest),
    Updates(&'a [Update]),
    Replacement(&'a ReplaceSubjects),
    Members(&'a Provision),
    Import(&'a ImportRecords),
    Schema(&'a WriteSchema),
    Routes,
    Risk(&'a SetRisk),
    Configuration(&'a super::configuration::ApplyConfiguration),
}

/// How a command uses its timestamp. This decides what the leader does while the time is unconfirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUse {
    /// It gives access from or until a time.
    Grants,
    /// It denies access until or before a time, so a later time is the safe one.
    Restricts,
    /// It makes the stamp the log's time.
    Resets,
    /// It only records the stamp.
    Stamps,
}

/// What a command asks to remove, whether or not it finds anything. A restore and `undo` must not bring back what a later command
/// would have removed, and both read this through [`Command::request`](crate::Command::request).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Intent<'a> {
    /// Nothing: a restored cluster repeats it by its own clock, or it fills a new tenant.
    Ignored,
    /// Whatever it did, if it was accepted. It selects no grants or relationships to remove.
    Writes,
    /// Like `Writes`, and it may end or shorten any grant in its write set.
    MayEnd,
    /// Like `Writes`, and it may have replaced all members of a group, because its record has only the difference.
    Provisions(&'a Provision),
    /// A removal, even if it was refused because there was nothing to remove. It selects no grants, and no relationships but those of
    /// its updates.
    Removes,
    /// Like `Removes`, of the grants in its write set, under rules of its own. A restore therefore decides it again.
    Ends,
    /// Like `Ends`, of those that have a session or a tag.
    EndsLabelled(&'a RevokeLabelled),
    /// Like `Removes`, of every grant and relationship in its write set.
    RemovesAll,
    /// Like `RemovesAll`, with a limit on their number.
    RemovesUpTo(u64),
    /// Like `RemovesAll`, with an optional limit, and without the links through which restrictions on the object reach others.
    RemovesObject(&'a Object, Option<u64>, Links),
}

/// The names that the rows of [`commands!`] use.
pub(crate) mod terms {
    pub(crate) use super::Adds::{Also as AddsAlso, Not as AddsNot, Only as AddsOnly};
    pub(crate) use super::Intent::{
        Ends, EndsLabelled, Ignored, MayEnd, Provisions, Removes, RemovesAll, RemovesObject, RemovesUpTo, Writes,
    };
    pub(crate) use super::Parties::{self, Caller, CallerUnlessHolder, Everyone, Holder};
    pub(crate) use super::QuotaClass::{self as Quota, Bytes, Free, Narrows};
    pub(crate) use super::TimeUse::{Grants, Resets, Restricts, Stamps};
    use super::{Adds, Declaration, Intent, Scope, TimeUse};
    use crate::VERSION_MIN;

    /// Declares a command of [`Scope::Cluster`], which no quota measures.
    pub(crate) fn cluster(adds: Adds, time: TimeUse, intent: Intent<'_>) -> Declaration<'_> {
        Declaration {
            since: VERSION_MIN,
            scope: Scope::Cluster,
            adds,
            quota: Free,
            time,
            parties: Parties::None,
            intent,
        }
    }

    pub(crate) fn rights(adds: Adds, time: TimeUse, intent: Intent<'_>) -> Declaration<'_> {
        Declaration { scope: Scope::Rights, ..cluster(adds, time, intent) }
    }

    pub(crate) fn shard(adds: Adds, time: TimeUse, intent: Intent<'_>) -> Declaration<'_> {
        Declaration { scope: Scope::Shard, ..cluster(adds, time, intent) }
    }

    pub(crate) fn tenant<'a>(adds: Adds, quota: Quota<'a>, time: TimeUse, intent: Intent<'a>) -> Declaration<'a> {
        Declaration { since: VERSION_MIN, scope: Scope::Tenant, adds, quota, time, parties: Parties::None, intent }
    }
}

impl QuotaClass<'_> {
    /// Returns the number of items in a bulk write, and 0 for any other.
    pub fn items(self) -> usize {
        match self {
            Self::Updates(updates) => updates.len(),
            Self::Replacement(replace) => replace.kept.updates.len(),
            Self::Members(change) => change.add.len() + change.remove.len(),
            Self::Import(import) => import.records.len(),
            Self::Configuration(change) => change.items(),
            Self::Free
            | Self::Bytes
            | Self::Grant
            | Self::Narrows
            | Self::Role(..)
            | Self::RoleEdit(_)
            | Self::Entitlement(..)
            | Self::EntitlementEdit(_)
            | Self::Approval
            | Self::Review(_)
            | Self::Schema(_)
            | Self::Routes
            | Self::Risk(_) => 0,
        }
    }
}

/// Defines an enum of commands and all dispatch over it. Variants are encoded by position, so a new row goes last.
///
/// A row is `Variant(Type) -> Output = declaration, blank { statements };`.
/// * `Type` has the methods `write_set` and `decide`, and `decide` must return `Output`.
/// * A row without `-> Output` is no [`Operation`](crate::Operation): only the leader itself can propose it.
/// * `blank` clears the command's secrets, if it has any. Audit leaves hash the result, so it cannot change after a release.
///
/// The header names the variable that holds the command in a row, and the function that turns the enum into a `Command`.
macro_rules! commands {
    (
        $(#[$meta:meta])*
        pub enum $name:ident as $it:ident in $wrap:path {$(
            $(#[$variant_meta:meta])*
            $variant:ident($type:ty) $(-> $output:ty)? = $declaration:expr $(, blank $blank:block)?;
        )*}
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize, strum::IntoStaticStr, strum::VariantNames)]
        pub enum $name {
            $($(#[$variant_meta])* $variant($type),)*
        }

        #[expect(unused_variables, reason = "most rows do not depend on the command's content")]
        impl $name {
            pub fn declaration(&self) -> $crate::command::Declaration<'_> {
                use $crate::command::declaration::terms::*;
                match self { $(Self::$variant($it) => $declaration,)* }
            }

            /// Returns the declared write set in `tenant`, which holds for any state.
            pub fn write_set(&self, tenant: &portcullis_model::TenantId) -> $crate::WriteSet {
                match self { $(Self::$variant($it) => $it.write_set(tenant),)* }
            }

            /// Clears encrypted keys, hashes of tokens and row keys, which auditors must not read.
            pub fn blank_secrets(&mut self) {
                match self { $(Self::$variant($it) => { $($blank)? })* }
            }

            /// Returns whether the command's row makes it an [`Operation`](crate::Operation).
            pub fn is_operation(&self) -> bool {
                match self { $(Self::$variant(_) => commands!(@is_given $($output)?),)* }
            }

            pub(crate) fn declares_secrets(&self) -> bool {
                match self { $(Self::$variant(_) => commands!(@is_given $($blank)?),)* }
            }

            pub(crate) fn decide<S: $crate::State>(
                &self,
                context: &$crate::command::Context<'_, S>,
            ) -> Result<$crate::command::Decided<$crate::Outcome>, $crate::command::Stop> {
                match self {$(
                    Self::$variant($it) => {
                        let (output, effects) $(: $crate::command::Decided<$output>)? = $it.decide(context)?;
                        Ok(($crate::Output::into_outcome(output), effects))
                    }
                )*}
            }
        }

        impl $crate::erasure::Personal for $name {
            fn visit(&mut self, visitor: &mut $crate::erasure::Visitor<'_>) {
                match self { $(Self::$variant($it) => $crate::erasure::Personal::visit($it, visitor),)* }
            }
        }

        $($(impl $crate::Operation for $type {
            type Output = $output;

            fn proposal(self) -> $crate::Proposal<$output> {
                $crate::Proposal::new($wrap($name::$variant(self).into()))
            }
        })?)*
    };
    (@is_given) => { false };
    (@is_given $part:tt) => { true };
}

pub(crate) use commands;
