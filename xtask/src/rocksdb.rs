//! Provides RocksDB: a prebuilt shared library for test builds if there is one, and otherwise an archive that is compiled
//! once and shared between all checkouts and profiles. Releases always link the archive.
//!
//! librocksdb-sys compiles about 340 C++ files, which takes 15 minutes or more on two cores, and cargo repeats that for
//! each profile and each clone. xtask therefore compiles it once, caches the archive under a hash of all its build
//! inputs, and points librocksdb-sys to it with `ROCKSDB_LIB_DIR`. librocksdb-sys still generates the bindings and
//! links the C++ standard library.
//!
//! INVARIANT: a cache folder named by a key is complete. It is filled under another name and renamed into place.

mod compile;
mod prebuilt;
mod recipe;
mod unity;

use std::path::{Path, PathBuf};

use anyhow::Result;
use cargo_metadata::Metadata;

pub(crate) use recipe::Recipe;

/// The folder of a RocksDB library.
pub(crate) enum Library {
    Shared(PathBuf),
    Static(PathBuf),
}

/// Returns the library for test builds.
pub(crate) fn for_tests(root: &Path, metadata: &Metadata) -> Result<Library> {
    let recipe = Recipe::read(root, metadata)?;
    if let Some(folder) = prebuilt::find(&recipe.version)? {
        return Ok(Library::Shared(folder));
    }
    let version = prebuilt::bundled_version(&recipe.version)?;
    let advice =
        format!("xtask: to avoid compiling RocksDB for test builds, install `micromamba` or RocksDB {version}");
    compiled(root, &recipe, Some(&advice))
}

/// Returns the library for release builds.
pub(crate) fn for_releases(root: &Path, metadata: &Metadata) -> Result<Library> {
    compiled(root, &Recipe::read(root, metadata)?, None)
}

/// Returns the archive, compiling it if it is not in the cache. `advice` is printed before that.
fn compiled(root: &Path, recipe: &Recipe, advice: Option<&str>) -> Result<Library> {
    let shelf = crate::cache::root()?.join("rocksdb");
    let home = shelf.join(recipe.key());
    let lib = home.join("lib");
    if lib.join("librocksdb.a").is_file() {
        return Ok(Library::Static(lib));
    }
    let _lock = crate::files::lock(&home.with_extension("lock"), "compiles RocksDB")?;
    // Another xtask may have finished it while this one waited.
    if !lib.join("librocksdb.a").is_file() {
        if let Some(advice) = advice {
            eprintln!("{advice}");
        }
        compile::compile(root, recipe, &home)?;
    }
    Ok(Library::Static(lib))
}
