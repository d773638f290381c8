//! Crate-level tests: scripts, properties and hostile input.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests need not be pure")]

mod expressions;
mod hostile;
mod properties;
mod scripts;
