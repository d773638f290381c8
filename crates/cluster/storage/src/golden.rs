//! Support for golden encoding tests, which pin the bytes that are written to disk or sent between nodes.
//!
//! A golden file holds the bytes of one format version, one line per sample. Each sample must encode to those bytes,
//! and the bytes must decode to the sample. A new layout needs a new version with its own file.
//!
//! The samples of an enum form a chain: a function maps each variant to the next, so a new variant does not compile
//! until it has a sample.

use std::collections::BTreeMap;
use std::fmt::{Debug, Write};

use data_encoding::HEXLOWER;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec;

pub struct GoldenFile {
    file: &'static str,
    expected: BTreeMap<String, Vec<u8>>,
    seen: String,
    differ: Vec<String>,
    count: usize,
}

impl GoldenFile {
    /// Parses the contents of a golden file: comments, and lines that hold a name and hex bytes.
    pub fn new(file: &'static str) -> Self {
        let lines = file.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
        let parsed = lines.map(|line| {
            let (name, hex) = line.split_once(' ').unwrap_or_else(|| panic!("no bytes in: {line}"));
            (name.to_owned(), HEXLOWER.decode(hex.as_bytes()).unwrap_or_else(|error| panic!("{error} in {hex}")))
        });
        Self { file, expected: parsed.collect(), seen: String::new(), differ: Vec::new(), count: 0 }
    }

    pub fn bytes(&mut self, name: &str, bytes: &[u8]) {
        let _ = writeln!(self.seen, "{name} {}", HEXLOWER.encode(bytes));
        self.count += 1;
        if self.expected.get(name).is_none_or(|expected| expected != bytes) {
            self.differ.push(name.to_owned());
        }
    }

    /// Checks both the encoding of a value and the decoding of its golden bytes.
    pub fn value<T: Serialize + DeserializeOwned + PartialEq + Debug>(&mut self, name: &str, value: &T) {
        self.bytes(name, &codec::encode(value));
        if let Some(expected) = self.expected.get(name) {
            assert_eq!(&codec::decode::<T>(expected).unwrap(), value, "{name} decodes to a different value");
        }
    }

    /// Checks an enum variant, using the variant's name as the sample name.
    pub fn variant<T: Serialize + DeserializeOwned + PartialEq + Debug>(&mut self, of: &str, value: &T) {
        self.value(&format!("{of}::{}", name_of(value)), value);
    }

    /// Checks every variant of an enum. `after` maps each variant to the next.
    pub fn chain<T>(&mut self, of: &str, after: impl Fn(Option<&T>) -> Option<T>)
    where
        T: Serialize + DeserializeOwned + PartialEq + Debug,
    {
        let mut next = after(None);
        while let Some(value) = next {
            self.variant(of, &value);
            next = after(Some(&value));
        }
    }

    /// Asserts that every sample matched and that the file has no unused lines.
    pub fn finish(self) {
        let Self { file, expected, seen, differ, count } = self;
        assert!(differ.is_empty(), "these bytes changed: {differ:?}\n{seen}");
        assert_eq!(count, expected.len(), "the file holds more than the samples");
        assert!(
            file.starts_with("# These bytes are on ") && file.contains(" They never change"),
            "the file must start with the standard header comment"
        );
    }
}

pub fn name_of(variant: &impl Debug) -> String {
    format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}
