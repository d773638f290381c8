//! Reusable buffers.

use crate::members::Memory;
use crate::walk::Reached;

/// Buffers that evaluations reuse to avoid allocation. No result depends on their previous contents.
#[derive(Debug, Default)]
pub struct Scratch {
    pub(crate) subjects: Reached,
    pub(crate) scopes: Reached,
    /// In a tenant without a schema, the groups that give access, if a lock makes them fewer than `subjects`.
    pub(crate) unlocked: Option<Reached>,
    /// Boxed, because every check moves it into its evaluator and back.
    pub(crate) members: Option<Box<Memory>>,
}
