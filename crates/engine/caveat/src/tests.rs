//! Crate-level tests: scripts, properties and hostile input.

mod expressions;
mod hostile;
mod properties;
mod scripts;
