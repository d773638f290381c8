//! OpenFGA's rules for names, tuples and models, and their translation to ours.
//!
//! The server and the import share this crate. It has no state and evaluates nothing: a model becomes a schema, and a tuple a
//! relationship, which the one evaluator reads. `docs/integrate/openfga.md` lists the differences from OpenFGA.
//!
//! This crate is internal: its API may change in any release.

mod error;
pub mod field;
pub mod model;
pub mod name;
pub mod token;
pub mod tuple;

pub use error::{CODE_HEADER, Code, Error};
