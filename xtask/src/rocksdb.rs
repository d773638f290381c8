//! Compiles RocksDB once and shares it between all checkouts and profiles.
//!
//! librocksdb-sys compiles about 340 C++ files, which takes 15 minutes or more on two cores, and cargo repeats that for
//! each profile and each clone. xtask therefore compiles it once, caches the archive under a hash of all its build
//! inputs, and points librocksdb-sys to it with `ROCKSDB_LIB_DIR`. librocksdb-sys still generates the bindings and
//! links the C++ standard library.
//!
//! INVARIANT: a cache folder named by a key is complete. It is filled under another name and renamed into place.

mod compile;
mod recipe;
mod unity;

use std::path::{Path, PathBuf};

use anyhow::Result;
use cargo_metadata::Metadata;

pub(crate) use recipe::Recipe;

/// Returns the folder that holds `librocksdb.a` for this checkout, compiling it when it is not in the cache.
pub(crate) fn ensure(root: &Path, metadata: &Metadata) -> Result<PathBuf> {
    let recipe = Recipe::read(root, metadata)?;
    let shelf = crate::cache::root()?.join("rocksdb");
    let home = shelf.join(recipe.key());
    let lib = home.join("lib");
    if lib.join("librocksdb.a").is_file() {
        return Ok(lib);
    }
    let _lock = crate::files::lock(&home.with_extension("lock"), "compiles RocksDB")?;
    // Another xtask may have finished it while this one waited.
    if !lib.join("librocksdb.a").is_file() {
        compile::compile(root, &recipe, &home)?;
    }
    Ok(lib)
}
