//! A seeded random number generator, so that a given size always produces the same dataset.

/// A splitmix64 generator.
#[derive(Clone, Copy, Debug)]
pub(super) struct SeededRng(pub(super) u64);

impl SeededRng {
    /// Returns a number in `0..most`.
    pub(super) fn below(&mut self, max: u32) -> u32 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        u32::try_from((mixed ^ (mixed >> 31)) % u64::from(max)).expect("INVARIANT: less than a number of 32 bits")
    }

    /// Returns the nth number of a seed's sequence without generating the earlier ones.
    pub(super) fn nth(seed: u64, index: u32, max: u32) -> u32 {
        Self(seed << 40 | u64::from(index)).below(max)
    }
}
