//! A copy of librocksdb-sys that compiles several source files as one, as RocksDB's own `make unity.a` does with all.
//!
//! Compiled one by one, most of the time goes into reading the same headers and instantiating the same templates. Only the list of
//! sources is replaced, so sources, flags and the build script stay those that Cargo.lock pins.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::toolchain;

/// What the build script compiles, a file a line, from the folder `rocksdb`.
const LIST: &str = "rocksdb_lib_sources.txt";
/// Listed, but the build script has one of its own in its place.
const REPLACED: &str = "util/build_version.cc";
/// Larger bundles need more memory, and leave processors without work.
const BUNDLE_FILES: usize = 24;

/// Copies the package to `copy`, which must not exist, and returns how many files its build script will compile.
pub(super) fn copy(package: &Path, copy: &Path) -> Result<usize> {
    toolchain::output(Command::new("cp").args(["-R", "--no-preserve=mode"]).arg(package).arg(copy))?;
    let list = copy.join(LIST);
    let sources = fs::read_to_string(&list).with_context(|| format!("cannot read `{}`", list.display()))?;
    let mut names = Vec::new();
    for (number, bundle) in bundles(&sources, BUNDLE_FILES).iter().enumerate() {
        let name = format!("unity_{number}.cc");
        fs::write(copy.join("rocksdb").join(&name), bundle).with_context(|| format!("cannot write `{name}`"))?;
        names.push(name);
    }
    fs::write(&list, names.join("\n")).with_context(|| format!("cannot write `{}`", list.display()))?;
    Ok(names.len() + 1)
}

/// The text of each bundle. Neighbours in the list stay together, since they share the most.
fn bundles(sources: &str, files: usize) -> Vec<String> {
    let sources = sources.split_whitespace().filter(|source| *source != REPLACED);
    let includes: Vec<String> = sources.map(|source| format!("#include \"{source}\"\n")).collect();
    includes.chunks(files).map(<[String]>::concat).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_source_is_in_one_bundle_but_the_one_that_is_replaced() {
        let bundles = bundles("db/a.cc\nutil/build_version.cc\ndb/b.cc\n\nenv/c.cc\n", 2);
        assert_eq!(bundles, ["#include \"db/a.cc\"\n#include \"db/b.cc\"\n", "#include \"env/c.cc\"\n"]);
    }
}
