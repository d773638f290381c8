//! Overlaps the cache misses of independent reads.

use std::hint::black_box;

/// Reads the start, the middle and the end of each slice. The loop is short and no branch depends on what it reads, so
/// the CPU waits for many of them at once. A prefetch instruction would need `unsafe`.
pub(super) fn prefetch<T: Copy>(slices: &[&[T]]) {
    for slice in slices {
        if let Some(last) = slice.last() {
            black_box((slice[0], slice[slice.len() / 2], *last));
        }
    }
}
