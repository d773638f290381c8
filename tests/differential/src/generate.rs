//! Generates random fixtures, deterministically from a seed.

mod damage;
mod schema;
mod tuples;

use portcullis_schema::compile;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng as _};

pub(crate) use schema::are_confused;
pub(crate) use tuples::IDS;

use crate::fixture::{Fixture, Source};
use crate::queries::Questions;

/// The share of fixtures with a corrupted schema. For those, only acceptance of the schema is compared.
const DAMAGED_SHARE: f64 = 0.15;
/// The share of fixtures whose relationships may form cycles.
const LOOPING_SHARE: f64 = 0.02;
/// The maximum number of attempts to generate a valid schema. The last is used even if it is invalid.
const ATTEMPTS: usize = 12;

/// Returns the fixture and the queries for a seed.
pub(crate) fn case(seed: u64) -> (Fixture, Questions) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut made = schema::random(&mut rng);
    for _ in 1..ATTEMPTS {
        if compile(&made.to_string()).is_ok() {
            break;
        }
        made = schema::random(&mut rng);
    }
    if rng.random_bool(DAMAGED_SHARE) {
        let words = damage::damaged(&mut rng, &made.to_string());
        return (Fixture { source: Source::Damaged(words), tuples: Vec::new() }, Questions::default());
    }
    let may_loop = rng.random_bool(LOOPING_SHARE);
    let tuples = tuples::random(&mut rng, &made, may_loop);
    let questions = Questions::random(&mut rng, &made, &tuples);
    (Fixture { source: Source::Sound(made), tuples }, questions)
}

#[cfg(test)]
mod tests {
    use portcullis_model::Timestamp;

    use super::*;
    use crate::ours::Ours;

    const WORLDS: u64 = 300;

    #[test]
    fn a_seed_generates_the_same_fixture() {
        for seed in 0..WORLDS {
            let made = || {
                let (world, questions) = case(seed);
                (world.text_for_spicedb(), format!("{:?} {questions:?}", world.tuples))
            };
            assert_eq!(made(), made(), "{seed}");
        }
    }

    #[test]
    fn most_fixtures_are_valid_and_dense() {
        let (mut valid, mut tuples, mut refused) = (0, 0, 0);
        for seed in 0..WORLDS {
            let (world, _) = case(seed);
            if matches!(world.source, Source::Sound(_)) {
                let ours = Ours::new(&world, Timestamp(1_700_000_000_000));
                valid += u64::from(ours.schema.is_ok());
                refused += u64::from(ours.refused.is_some());
                tuples += world.tuples.len() as u64;
            }
        }
        assert!(valid * 4 > WORLDS * 3, "{valid} schemas of {WORLDS} are valid");
        assert!(tuples > valid * 20, "{tuples} relationships in {valid} worlds");
        assert!(
            refused > 0 && refused * 10 < valid,
            "{refused} worlds of {valid} have relationships that are not allowed"
        );
    }
}
