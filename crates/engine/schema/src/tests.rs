//! Cases that the scripts do not cover.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests need not be pure")]

mod abuse;
mod conformance;
mod documentation;
mod generators;
mod random;
mod script;
mod scripts;
