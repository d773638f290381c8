//! The schema language: compiles text to a checked schema and prints it back.
//!
//! A schema declares the object types, the relations that relationships are stored under, and the permissions computed
//! from them. The language is SpiceDB's; `docs/model/schema.md` describes it and lists the differences.
//!
//! `compile` either reports as many problems as it can find in one pass, each with its location and remedy, or returns
//! a `Schema`, which is valid by construction: every name in it resolves, no permission is computed from itself, and it
//! is within the limits in `limit`. Traversals of an expression may therefore recurse.
//!
//! The crate has no knowledge of stored relationships, time or transport. Caveat bodies are CEL: this crate finds where
//! they end and passes them to `portcullis_caveat` to compile.
//!
//! This crate is internal: its API may change in any release.

pub mod limit;

mod bans;
mod bypass;
mod caveat;
mod check;
mod compile;
mod containers;
mod dependency;
mod diff;
mod excerpt;
mod expression;
mod gains;
mod gap;
mod granted;
mod graph;
mod layout;
mod lint;
mod location;
mod name;
mod old_rules;
mod openfga;
mod parse;
mod polarity;
mod print;
mod problem;
mod schema;
mod shared;
mod syntax;
#[cfg(test)]
mod tests;
mod token;
mod ways;

pub use bypass::Bypass;
pub use caveat::{Caveat, Parameter, ParameterType};
pub use compile::{compile, compile_in};
pub use containers::{CONTAINERS, is_container_link, is_restricting_link, may_extend_lock};
pub use dependency::Reference;
pub use diff::{Change, ChangeKind, diff};
pub use expression::{Arrow, ArrowHop, Expression, Mode};
pub use gap::{Hierarchy, Link};
pub use layout::has_spicedb_layout;
pub use lint::{Warning, WarningKind, lint};
pub use location::Location;
pub use name::CaveatName;
pub use openfga::DIRECT_SUFFIX;
pub use parse::header::{Header, headers};
pub use polarity::Polarities;
pub use portcullis_caveat::Edition;
pub use print::print;
pub use problem::{Problem, ProblemKind, Problems};
pub use schema::{AllowedSubject, Definition, Directive, Item, Member, Permission, Relation, Schema, SubjectKind};
pub use shared::{Shared, bytes_compiled_on_this_thread};
