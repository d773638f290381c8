//! The regions that a local cluster can simulate.

use std::time::Duration;

use clap::ValueEnum;

/// One-way delays in milliseconds, in the order of the variants of [`Region`]: half of the typical round trips between regions of
/// public clouds. `docs/operate/regions.md` has the same table.
const ONE_WAY_MS: [[u64; 5]; 5] =
    [[0, 33, 36, 108, 75], [33, 0, 64, 82, 49], [36, 64, 0, 88, 104], [108, 82, 88, 0, 35], [75, 49, 104, 35, 0]];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Region {
    UsEast,
    UsWest,
    EuWest,
    ApSoutheast,
    ApNortheast,
}

impl Region {
    pub(crate) fn one_way_to(self, other: Self) -> Duration {
        Duration::from_millis(ONE_WAY_MS[self as usize][other as usize])
    }
}

impl std::fmt::Display for Region {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().expect("INVARIANT: no region is hidden").get_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delays_are_the_documented_ones() {
        let documented = include_str!("../../../../docs/operate/regions.md");
        for from in Region::value_variants() {
            let cell = |to: &Region| match from.one_way_to(*to).as_millis() {
                0 => " |".to_owned(),
                ms => format!(" {ms} |"),
            };
            let row = format!("| {from} |{}\n", Region::value_variants().iter().map(cell).collect::<String>());
            assert!(documented.contains(&row), "docs/operate/regions.md lacks the row {row}");
        }
    }
}
