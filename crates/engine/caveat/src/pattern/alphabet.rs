//! Encodes each character as one byte, so that a Unicode class is a single state of the automaton.
//!
//! Over UTF-8, `\pL` takes hundreds of states, and `\pL{1,64}` exceeds the memory limit. A pattern distinguishes only a few
//! groups of characters, however. ASCII characters stand for themselves, and each group of the others gets a byte from 128 up.

use std::collections::{BTreeMap, BTreeSet};

use regex_syntax::hir::{Class, ClassBytes, ClassBytesRange, Hir, HirKind, Repetition};

/// The first code point, and the first byte, that is not ASCII.
const NON_ASCII: u8 = 0x80;

/// A set of code points, as sorted inclusive ranges.
type Ranges = Vec<(u32, u32)>;

/// The encoding of the characters outside ASCII.
#[derive(Clone, Debug)]
pub(super) struct Alphabet {
    /// The first code point of each interval, in order. The first interval starts right after ASCII.
    starts: Vec<u32>,
    /// The byte of each interval.
    bytes: Vec<u8>,
}

impl Alphabet {
    /// Returns `None` if the pattern distinguishes more than 128 groups, or needs to see UTF-8.
    pub(super) fn of(pattern: &Hir) -> Option<Self> {
        if pattern.properties().look_set().contains_word_unicode() {
            return None;
        }
        let mut sets = BTreeSet::new();
        collect(pattern, &mut sets);
        let edges = sets.iter().flatten().flat_map(|(first, last)| [*first, last + 1]);
        let starts: BTreeSet<u32> = edges.map(|edge| edge.max(NON_ASCII.into())).chain([NON_ASCII.into()]).collect();
        let mut alphabet = Self { bytes: vec![NON_ASCII; starts.len()], starts: starts.into_iter().collect() };
        for set in &sets {
            let mut groups: BTreeMap<(u8, bool), u8> = BTreeMap::new();
            for (start, byte) in alphabet.starts.iter().zip(&mut alphabet.bytes) {
                let unused = u8::try_from(groups.len()).ok().and_then(|count| count.checked_add(NON_ASCII));
                let group = (*byte, contains(set, *start));
                *byte = groups.get(&group).copied().or(unused)?;
                groups.insert(group, *byte);
            }
        }
        Some(alphabet)
    }

    pub(super) fn encoded(&self, text: &str) -> Vec<u8> {
        let byte = |letter: char| match u8::try_from(letter) {
            Ok(ascii) if ascii.is_ascii() => ascii,
            _ => self.bytes[self.starts.partition_point(|start| *start <= u32::from(letter)) - 1],
        };
        text.chars().map(byte).collect()
    }

    /// Returns the equivalent pattern over encoded text. The parser limits the depth of the recursion.
    pub(super) fn rewritten(&self, pattern: &Hir) -> Hir {
        let all = |parts: &[Hir]| -> Vec<Hir> { parts.iter().map(|part| self.rewritten(part)).collect() };
        match pattern.kind() {
            // Byte classes are within ASCII, because the parser rejects patterns that can match invalid UTF-8.
            HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => pattern.clone(),
            HirKind::Literal(literal) => Hir::literal(self.encoded(&String::from_utf8_lossy(&literal.0))),
            HirKind::Class(class) => {
                let set = ranges(class);
                let ascii = (0..NON_ASCII).map(|byte| (u32::from(byte), byte));
                let all = ascii.chain(self.starts.iter().copied().zip(self.bytes.iter().copied()));
                let bytes: BTreeSet<u8> = all.filter(|(code, _)| contains(&set, *code)).map(|(_, byte)| byte).collect();
                Hir::class(Class::Bytes(ClassBytes::new(
                    bytes.into_iter().map(|byte| ClassBytesRange::new(byte, byte)),
                )))
            }
            HirKind::Repetition(Repetition { min, max, greedy, sub }) => Hir::repetition(Repetition {
                min: *min,
                max: *max,
                greedy: *greedy,
                sub: Box::new(self.rewritten(sub)),
            }),
            HirKind::Capture(capture) => self.rewritten(&capture.sub),
            HirKind::Concat(parts) => Hir::concat(all(parts)),
            HirKind::Alternation(parts) => Hir::alternation(all(parts)),
        }
    }
}

/// Collects the classes of a pattern, and each of its literal characters outside ASCII as a set of one.
fn collect(pattern: &Hir, sets: &mut BTreeSet<Ranges>) {
    match pattern.kind() {
        HirKind::Literal(literal) => {
            let text = String::from_utf8_lossy(&literal.0);
            sets.extend(text.chars().filter(|letter| !letter.is_ascii()).map(u32::from).map(|code| vec![(code, code)]));
        }
        HirKind::Class(class) => drop(sets.insert(ranges(class))),
        other => other.subs().iter().for_each(|part| collect(part, sets)),
    }
}

fn ranges(class: &Class) -> Ranges {
    match class {
        Class::Unicode(class) => class.iter().map(|range| (range.start().into(), range.end().into())).collect(),
        Class::Bytes(class) => class.iter().map(|range| (range.start().into(), range.end().into())).collect(),
    }
}

fn contains(set: &[(u32, u32)], code: u32) -> bool {
    set.get(set.partition_point(|(_, last)| *last < code)).is_some_and(|(first, _)| *first <= code)
}
