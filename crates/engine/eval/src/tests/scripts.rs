//! Runs the scripts in `testscripts/` against the in-memory snapshot.

use std::fs;

use super::fixtures::load;
use crate::script::play;

#[test]
fn scripts_match_their_expected_output() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/testscripts");
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {folder}");
    for path in paths {
        let script = fs::read_to_string(&path).unwrap();
        let played = play(&script, load).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        assert!(played == script, "{} plays differently:\n{played}", path.display());
    }
}
