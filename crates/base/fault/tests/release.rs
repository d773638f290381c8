//! Checks that cargo refuses to compile a release build with mutants.

#![expect(clippy::disallowed_types, reason = "tests need not be pure")]

use std::process::{Command, Output};

/// Compiles this crate in release mode with extra flags, in a separate target directory.
fn compile_for_users(flags: &[&str]) -> Output {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args([
        "check",
        "--release",
        "--offline",
        "--manifest-path",
        concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"),
    ]);
    cargo.args(["--target-dir", env!("CARGO_TARGET_TMPDIR")]).args(flags);
    cargo.env_remove("CARGO_BUILD_BUILD_DIR").output().expect("cargo runs")
}

#[test]
fn a_release_build_cannot_enable_mutants() {
    let valid = compile_for_users(&[]);
    assert!(valid.status.success(), "{}", String::from_utf8_lossy(&valid.stderr));
    let broken = compile_for_users(&["--features", "planted-faults"]);
    let output = String::from_utf8_lossy(&broken.stderr);
    assert!(!broken.status.success() && output.contains("planted-faults is for checking only"), "{output}");
}
