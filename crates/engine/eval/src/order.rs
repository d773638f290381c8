//! The order in which an evaluation visits edges.

use crate::snapshot::{Edge, Snapshot};

/// The order in which relationships are followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Storage order, which is arbitrary.
    AsStored,
    /// Sorted by the name of the other end, for human-readable output.
    ByName,
}

impl Order {
    pub(crate) fn apply<S: Snapshot>(
        self,
        snapshot: &S,
        edges: impl Iterator<Item = Edge>,
    ) -> impl Iterator<Item = Edge> {
        match self {
            Self::AsStored => Ordered::AsStored(edges),
            Self::ByName => Ordered::ByName(by_name(snapshot, edges.collect())),
        }
    }
}

#[cold]
fn by_name<S: Snapshot>(snapshot: &S, mut edges: Vec<Edge>) -> std::vec::IntoIter<Edge> {
    edges.sort_by_cached_key(|edge| snapshot.name(edge.node));
    edges.into_iter()
}

/// Relationships in an [`Order`]. A chain of the two iterators would be several times as large, and checks move it.
enum Ordered<I> {
    AsStored(I),
    ByName(std::vec::IntoIter<Edge>),
}

impl<I: Iterator<Item = Edge>> Iterator for Ordered<I> {
    type Item = Edge;

    #[inline]
    fn next(&mut self) -> Option<Edge> {
        match self {
            Self::AsStored(edges) => edges.next(),
            Self::ByName(edges) => edges.next(),
        }
    }
}
