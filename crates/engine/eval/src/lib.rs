//! The evaluator: check, lookup and explain over a [`Snapshot`] of one tenant.
//!
//! A subject can have a permission on a resource in two ways. Through the schema, the permission's expression is
//! evaluated downwards from the resource; on reaching a group, the subject's group memberships are collected upwards,
//! once. Through a grant, the grant's subject is the subject itself, a group that contains it or a wildcard, and its
//! scope is the resource or one of its ancestors. Both sides are walked upwards and meet in the middle, because a
//! subject is in few groups and a resource has few ancestors, while a group has many members and a folder many
//! documents. Where that does not hold, as for an object with a million children or a subject in a million groups, the
//! join starts from the other side.
//!
//! A permission that has the term `granted` is evaluated through the schema alone, and grants count where the term is. For any
//! other, the holder of a grant meets the bans on the way from its scope to the permission.
//!
//! In both cases, access is denied if a lock covers the subject or the resource. No access flows through a locked object, or through
//! a relationship that an offboarding kept.
//!
//! A result is no, conditional or yes, and has a lower and an upper bound. Certain data contributes to both bounds.
//! Uncertain data contributes only to the upper bound: a row that a log entry not yet visible may add or remove, and
//! anything that may have expired. If the bounds agree, the result is final.
//!
//! The crate uses no disks, threads, transport or clocks: the time and the deadline are arguments.
//!
//! This crate is internal: its API may change in any release.

mod bounds;
mod budget;
mod check;
mod climb;
pub mod compare;
mod conditions;
mod containers;
mod covers;
mod expand;
mod explain;
mod granted;
mod joined;
mod key;
mod key_binding;
mod locked_objects;
mod locked_usersets;
mod lookup;
mod members;
mod memo;
pub mod memory;
mod model_filter;
mod order;
mod outcome;
mod path;
mod permissions;
mod program;
mod reasons;
mod scratch;
#[cfg(any(test, feature = "test-support"))]
pub mod script;
mod snapshot;
mod statement;
mod subject;
mod trace;
mod value;
mod walk;
mod way;

pub use bounds::Bounds;
pub use budget::{Budget, Error};
pub use check::{Query, check, check_by_name, check_with};
pub use conditions::EvaluationContext;
pub use covers::{covers, covers_by};
pub use expand::{Expanded, Parts, expand};
pub use explain::{Explanation, explain, explain_all};
pub use joined::{deactivated, grant_locked, groups_in_use, is_member, locked, subject_locked};
pub use key::{RelationKey, TypeKey};
pub use key_binding::{KeyBinding, key_binding};
pub use locked_usersets::LockedUsersets;
pub use lookup::{
    DependencySet, Hint, IdList, ResourceCandidates, ResourceQuery, SubjectCandidates, SubjectQuery, Verdict,
    check_anyone, check_resources, check_subjects, member_candidates, missing_on_the_way, resource_candidates,
    subject_candidates, wildcard_exceptions,
};
pub use model_filter::{Allowed, ModelFilter, SubjectShape};
pub use outcome::Outcome;
pub use path::Path;
pub use permissions::{EffectivePermissions, permissions};
pub use program::{Keys, Program};
pub use scratch::Scratch;
pub use snapshot::{
    Edge, GrantHandle, GrantRow, LockHandle, LockRow, NodeKey, ObjectKey, PREFETCH, QualifierKey, RoleKey, Scored,
    Snapshot, UNKNOWN,
};
pub use statement::{ExplainedGrant, ExplainedStep, Flaw, Statement, Truth, contributing, paths};
pub use trace::{CaveatStep, StepAnswer, StepKind, TraceStep, Traced, trace};

#[cfg(test)]
mod tests;
