//! A unity build: a copy of librocksdb-sys that compiles several source files as one, like RocksDB's own `make
//! unity.a`.
//!
//! When files are compiled separately, most of the time goes into parsing the same headers and instantiating the same
//! templates. Only the list of sources is replaced, so the sources, flags and build script are still those that
//! Cargo.lock pins.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::toolchain;

/// The list of files that the build script compiles, one per line, relative to the `rocksdb` folder.
const LIST: &str = "rocksdb_lib_sources.txt";
/// A listed file that the build script replaces with its own version.
const REPLACED: &str = "util/build_version.cc";
/// Larger bundles need more memory and leave cores idle.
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

/// Returns the source text of each bundle. Adjacent files in the list stay together, because they share the most
/// headers.
fn bundles(sources: &str, files: usize) -> Vec<String> {
    let sources = sources.split_whitespace().filter(|source| *source != REPLACED);
    let includes: Vec<String> = sources.map(|source| format!("#include \"{source}\"\n")).collect();
    includes.chunks(files).map(<[String]>::concat).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_source_except_the_replaced_one_is_in_one_bundle() {
        let bundles = bundles("db/a.cc\nutil/build_version.cc\ndb/b.cc\n\nenv/c.cc\n", 2);
        assert_eq!(bundles, ["#include \"db/a.cc\"\n#include \"db/b.cc\"\n", "#include \"env/c.cc\"\n"]);
    }
}
