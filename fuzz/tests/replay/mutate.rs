//! Input mutations that reach deeper code paths more often than random bytes do.

/// The maximum input length in bytes. Longer inputs are slower and find nothing new.
const INPUT_BYTES_MAX: usize = 4_096;
/// The maximum number of mutations per input.
const CHANGES_MAX: usize = 5;
/// The maximum number of times that a slice is repeated.
const REPEATS_MAX: usize = 300;
/// A dictionary of tokens that are meaningful in some input format.
const PIECES: &[&[u8]] = &[
    b"(",
    b")",
    b"[",
    b"]",
    b"{",
    b"}",
    b"<",
    b">",
    b"\"",
    b"'",
    b"\\",
    b"/",
    b"//",
    b"/*",
    b"*/",
    b".",
    b"...",
    b",",
    b":",
    b";",
    b"#",
    b"@",
    b"*",
    b"+",
    b"-",
    b"->",
    b"&",
    b"&&",
    b"|",
    b"||",
    b"!",
    b"?",
    b"=",
    b"==",
    b"%",
    b" ",
    b"\n",
    b"\r\n",
    b"\t",
    b"\0",
    b"0",
    b"1",
    b"-1",
    b"9223372036854775807",
    b"-9223372036854775808",
    b"18446744073709551615",
    b"1e308",
    b"1e-320",
    b"0.5",
    b"nil",
    b"null",
    b"true",
    b".all(",
    b".all(x, ",
    b".map(x, ",
    b".size()",
    b" in ",
    b" with ",
    b"use ",
    b"expiration",
    "…".as_bytes(),
    "é".as_bytes(),
    "\u{10ffff}".as_bytes(),
    b"\x7f",
    b"\x80",
    b"\xff",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
];

/// Returns a mutation of one of the inputs. The result is determined by the inputs and the seed.
pub(crate) fn mutated(inputs: &[Vec<u8>], seed: u64) -> Vec<u8> {
    let mut rng = SeededRng(seed);
    let mut input = rng.one(inputs).clone();
    for _ in 0..=rng.below(CHANGES_MAX) {
        let other = rng.one(inputs);
        change(&mut input, other, &mut rng);
        input.truncate(INPUT_BYTES_MAX);
    }
    input
}

fn change(input: &mut Vec<u8>, other: &[u8], rng: &mut SeededRng) {
    let place = rng.piece(input.len());
    match rng.below(9) {
        // Flip a bit.
        0 => {
            if let Some(byte) = input.get_mut(place.start) {
                *byte ^= 1 << rng.below(8);
            }
        }
        // Replace a byte.
        1 => {
            if let Some(byte) = input.get_mut(place.start) {
                *byte = rng.byte();
            }
        }
        // Delete a slice.
        2 => drop(input.drain(place)),
        // Insert a dictionary token, or replace a slice with one.
        3 => drop(input.splice(place.start..place.start, rng.one(PIECES).iter().copied())),
        4 => drop(input.splice(place, rng.one(PIECES).iter().copied())),
        // Insert a slice of another input.
        5 => drop(input.splice(place.start..place.start, other[rng.piece(other.len())].iter().copied())),
        // Join the start of this input to the end of another.
        6 => {
            input.truncate(place.start);
            input.extend_from_slice(&other[rng.below(other.len() + 1)..]);
        }
        // Repeat a slice.
        7 => {
            let max = if rng.below(4) == 0 { REPEATS_MAX } else { 4 };
            let times = 1 + rng.below(max);
            let piece = input[place.clone()].repeat(times);
            input.splice(place.end..place.end, piece);
        }
        // Overwrite a slice with one of the same length, which keeps length prefixes valid.
        _ => {
            let from = rng.below(other.len() + 1);
            let length = place.len().min(other.len() - from);
            input[place.start..place.start + length].copy_from_slice(&other[from..from + length]);
        }
    }
}

/// A seeded pseudorandom number generator.
struct SeededRng(u64);

impl SeededRng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next() % end as u64).expect("INVARIANT: below a usize")
    }

    fn byte(&mut self) -> u8 {
        self.next().to_le_bytes()[0]
    }

    fn one<'o, T>(&mut self, of: &'o [T]) -> &'o T {
        &of[self.below(of.len())]
    }

    /// Returns a range within `length` bytes, biased toward short ones.
    fn piece(&mut self, length: usize) -> std::ops::Range<usize> {
        let start = self.below(length + 1);
        let max = if self.below(2) == 0 { 8.min(length - start) } else { length - start };
        start..start + self.below(max + 1)
    }
}

#[test]
fn mutations_are_deterministic_for_a_seed() {
    let inputs = [b"document:plan#viewer@user:alice".to_vec(), b"group:eng#member@user:*".to_vec(), Vec::new()];
    let changed: Vec<Vec<u8>> = (0..200).map(|seed| mutated(&inputs, seed)).collect();
    assert_eq!(changed, (0..200).map(|seed| mutated(&inputs, seed)).collect::<Vec<_>>());
    let distinct: std::collections::BTreeSet<_> = changed.iter().collect();
    assert!(distinct.len() > 100, "{} changes are distinct", distinct.len());
    assert!(changed.iter().all(|input| input.len() <= INPUT_BYTES_MAX));
}
