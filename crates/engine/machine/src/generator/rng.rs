//! A seeded random number generator for reproducible tests.

/// A splitmix64 generator. A failing run prints its seed.
pub struct TestRng(pub u64);

impl TestRng {
    /// Returns a number in `0..max`.
    pub fn below(&mut self, max: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let max = u64::try_from(max).unwrap();
        usize::try_from((mixed ^ (mixed >> 31)) % max).unwrap()
    }

    pub fn one_of<T: Clone>(&mut self, things: &[T]) -> T {
        things[self.below(things.len())].clone()
    }
}
