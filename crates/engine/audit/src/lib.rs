//! The tamper-evident audit log, stored as a Merkle tree.
//!
//! Every applied command produces a [`Leaf`], written in the same batch as its changes. The leaves form an RFC 9162
//! tree ([`tree`]), so an auditor who keeps one signed [`Head`] can later verify that a leaf is in the tree and that
//! the tree is append-only. Verifying an [`export`] requires only a public key.
//!
//! A leaf identifies subjects by commitments. Each commitment's [`Opening`] is stored outside the tree and can be
//! erased.
//!
//! This crate is pure. The caller stores the hashes.
//!
//! This crate is internal: its API may change in any release.

pub mod csv;
pub mod export;
mod head;
mod leaf;
mod opening;
pub mod record;
pub mod tree;
mod verify_error;
pub mod witness;

pub use head::{Head, HeadError, KeyError, PublicKey, Signed, Signer};
pub use leaf::Leaf;
pub use opening::{Opening, Salt, commit, commitments};
pub use tree::Hash;
