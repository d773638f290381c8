//! A persistent vector: a tree of wide nodes, in which an update copies only the nodes on one path.
//!
//! `imbl` has one too, but its nodes hold 64 items, and copying a node increments the reference count of each, at the
//! cost of one memory access per item. Here each item is a block of many values, and nodes are narrower.

use std::sync::Arc;

/// How many children a node has.
const WIDTH: usize = 1 << BITS;
const BITS: usize = 5;

/// A list that is cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Vector<T: Shared> {
    root: Node<T>,
    /// The number of levels below the root, including the leaf level.
    height: usize,
    len: usize,
}

#[derive(Clone, Debug)]
enum Node<T: Shared> {
    Inner(Arc<Children<Node<T>>>),
    Leaf(Arc<Children<Option<T>>>),
    Nothing,
}

/// Cloning or dropping a node changes each child's reference count, and an atomic change waits for its cache miss before the next
/// can begin. So all counts are read first, which lets the misses overlap.
#[derive(Debug)]
struct Children<T: Shared>([T; WIDTH]);

/// A value that is cloned by counting a reference.
pub(super) trait Shared: Clone {
    fn references(&self) -> usize;
}

impl<T: Shared> Default for Vector<T> {
    fn default() -> Self {
        Self { root: Node::Nothing, height: 0, len: 0 }
    }
}

impl<T: Shared> Vector<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the item at an index, or `None` if the index is out of bounds.
    pub(super) fn get(&self, at: usize) -> Option<&T> {
        if at >= self.len {
            return None;
        }
        let mut node = &self.root;
        let mut height = self.height;
        loop {
            match node {
                Node::Inner(children) => node = &children.0[slot_index(at, height)],
                Node::Leaf(items) => return items.0[slot_index(at, 0)].as_ref(),
                Node::Nothing => return None,
            }
            height -= 1;
        }
    }

    /// Updates an item with `change`, copying shared nodes first.
    pub(super) fn replace<R>(&mut self, at: usize, change: impl FnOnce(&mut T) -> R) -> R {
        assert!(at < self.len, "INVARIANT: only items that are there are replaced");
        let item = self.root.slot(at, self.height).as_mut();
        change(item.expect("INVARIANT: all items up to the length are there"))
    }

    pub(super) fn push(&mut self, item: T) {
        if self.len == WIDTH << (BITS * self.height) {
            let mut children = std::array::from_fn(|_| Node::Nothing);
            children[0] = std::mem::replace(&mut self.root, Node::Nothing);
            self.root = Node::Inner(Arc::new(Children(children)));
            self.height += 1;
        }
        *self.root.slot(self.len, self.height) = Some(item);
        self.len += 1;
    }
}

impl<T: Shared> Node<T> {
    /// Returns a mutable slot for an item, copying any node on the path that is shared with another version.
    fn slot(&mut self, at: usize, height: usize) -> &mut Option<T> {
        if matches!(self, Self::Nothing) {
            *self = if height == 0 {
                Self::Leaf(Arc::new(Children(std::array::from_fn(|_| None))))
            } else {
                Self::Inner(Arc::new(Children(std::array::from_fn(|_| Self::Nothing))))
            };
        }
        match self {
            Self::Inner(children) => Arc::make_mut(children).0[slot_index(at, height)].slot(at, height - 1),
            Self::Leaf(items) => &mut Arc::make_mut(items).0[slot_index(at, 0)],
            Self::Nothing => unreachable!("INVARIANT: an empty node was allocated above"),
        }
    }
}

impl<T: Shared> Children<T> {
    fn prefetch(&self) {
        std::hint::black_box(self.0.iter().map(Shared::references).sum::<usize>());
    }
}

impl<T: Shared> Clone for Children<T> {
    fn clone(&self) -> Self {
        self.prefetch();
        Self(self.0.clone())
    }
}

impl<T: Shared> Drop for Children<T> {
    fn drop(&mut self) {
        self.prefetch();
    }
}

impl<T: ?Sized> Shared for Arc<T> {
    fn references(&self) -> usize {
        Self::strong_count(self)
    }
}

impl<T: Shared> Shared for Option<T> {
    fn references(&self) -> usize {
        self.as_ref().map_or(0, Shared::references)
    }
}

impl<T: Shared> Shared for Node<T> {
    fn references(&self) -> usize {
        match self {
            Self::Inner(children) => children.references(),
            Self::Leaf(items) => items.references(),
            Self::Nothing => 0,
        }
    }
}

fn slot_index(at: usize, height: usize) -> usize {
    (at >> (BITS * height)) % WIDTH
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vector_matches_a_vec_and_old_versions_are_immutable() {
        let (mut list, mut plain, mut kept) = (Vector::default(), Vec::new(), Vec::new());
        for item in 0..5_000_usize {
            list.push(Arc::new(item));
            plain.push(item);
            list.replace(item / 2, |known| *Arc::make_mut(known) += 10_000);
            plain[item / 2] += 10_000;
            if item % 997 == 0 {
                kept.push((list.clone(), plain.clone()));
            }
        }
        kept.push((list, plain));
        for (list, plain) in kept {
            assert_eq!(list.len(), plain.len());
            assert!((0..plain.len()).all(|at| list.get(at) == Some(&Arc::new(plain[at]))));
            assert_eq!((list.get(plain.len()), list.get(usize::MAX)), (None, None));
        }
        assert_eq!(Vector::<Arc<u8>>::default().get(0), None);
    }
}
