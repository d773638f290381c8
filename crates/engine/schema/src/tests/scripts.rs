//! Runs the scripts in `testscripts/`.

use std::fs;

use super::script::play;

#[test]
fn scripts_match_their_expected_output() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/testscripts");
    let mut paths: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "no scripts in {folder}");
    for path in paths {
        let script = fs::read_to_string(&path).unwrap();
        let played = play(&script);
        assert!(played == script, "{} plays differently:\n{played}", path.display());
    }
}
