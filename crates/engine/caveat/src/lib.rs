//! Caveats: CEL conditions over typed parameters.
//!
//! A caveat is compiled once, when the schema is written: it is parsed, type-checked, and rejected if its estimated
//! cost is too high. Evaluation then takes about a microsecond and depends only on its arguments, so every node reaches
//! the same verdict: there is no clock, and maps are iterated in key order.
//!
//! Verdicts are three-valued. A missing parameter yields [`Verdict::Missing`] only if it can still affect the result,
//! and all such parameters are reported together. A failed evaluation is an [`Error`], never an allow.
//!
//! `docs/model/caveats.md` describes the language, the conversions and the differences from other implementations.
//!
//! This crate is internal: its API may change in any release.

pub mod limit;

mod address;
mod apply;
mod bounded;
mod check;
mod convert;
mod cost;
mod date_time;
mod edition;
mod error;
mod evaluate;
mod function;
mod kind;
mod message;
mod meter;
mod missing;
mod old_rules;
mod parse;
mod pattern;
mod problem;
mod program;
mod similar;
mod span;
mod syntax;
mod token;
mod tree;
mod types;
mod value;
mod zone;

pub use bounded::{compile_bounded, compile_stored};
pub use cost::Cost;
pub use edition::Edition;
pub use error::{Error, PatternProblem};
pub use problem::{Problem, ProblemKind};
pub use program::{Program, Verdict, compile, compile_in};
pub use types::Type;

#[cfg(test)]
mod script;
#[cfg(test)]
mod tests;
