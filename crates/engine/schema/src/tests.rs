//! Cases that the scripts do not cover.

mod abuse;
mod conformance;
mod documentation;
mod generators;
mod random;
mod script;
mod scripts;
