//! Remembers the inputs with which a step has passed, so that it need not run again.

use std::path::{Path, PathBuf};

use anyhow::Result;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::steps::Outcome;
use crate::{cache, files, tree};

/// The steps that have passed with one set of inputs.
pub(crate) struct Passes {
    folder: PathBuf,
}

impl Passes {
    /// Returns the record for the files whose paths start with one of `prefixes`. `context` is any other input, such as
    /// a compiler's version.
    pub(crate) fn of(checkout: &Path, prefixes: &[&str], context: &str) -> Result<Self> {
        let mut paths = tree::paths(checkout)?;
        paths.retain(|path| prefixes.iter().any(|prefix| path.starts_with(prefix)));
        Ok(Self { folder: cache::root()?.join("passes").join(digest(checkout, paths, context)?) })
    }

    /// Runs a step unless it has passed with these inputs.
    pub(crate) fn run(&self, name: &str, step: impl FnOnce() -> Result<Outcome>) -> Result<Outcome> {
        let marker = self.folder.join(name);
        if marker.exists() {
            return Ok(Outcome::Unchanged);
        }
        let outcome = step()?;
        if matches!(outcome, Outcome::Passed) {
            files::write(&marker, "")?;
        }
        Ok(outcome)
    }

    /// Forgets every pass with these inputs.
    pub(crate) fn clear(&self) -> Result<()> {
        files::remove_dir(&self.folder)
    }
}

fn digest(root: &Path, mut paths: Vec<String>, context: &str) -> Result<String> {
    // Git lists untracked files first, so a commit alone changes the order.
    paths.sort();
    let mut hash = Sha256::new_with_prefix(context);
    for path in paths.iter().filter(|path| root.join(path).is_file()) {
        let contents = files::read(&root.join(path))?;
        hash.update(format!("\0{path}\0{}\0", contents.len()));
        hash.update(contents);
    }
    Ok(HEXLOWER.encode(&hash.finalize()))
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;
    use crate::files::Scratch;

    #[test]
    fn names_contents_and_context_change_the_digest_and_order_does_not() {
        let scratch = Scratch::new("digest-test").unwrap();
        let check = |contents: &[(&str, &str)], context: &str| {
            for (path, text) in contents {
                files::write(&scratch.0.join(path), text).unwrap();
            }
            digest(&scratch.0, contents.iter().map(|(path, _)| (*path).to_owned()).collect(), context).unwrap()
        };
        let first = check(&[("a", "1"), ("b", "2")], "");
        assert_eq!(first, check(&[("b", "2"), ("a", "1")], ""));
        assert_ne!(first, check(&[("a", "1"), ("b", "3")], ""));
        assert_ne!(first, check(&[("a", "1"), ("c", "2")], ""));
        assert_ne!(first, check(&[("a", "1"), ("b", "2")], "go1.27"));
    }

    #[test]
    fn only_a_pass_is_remembered() {
        let scratch = Scratch::new("passes-test").unwrap();
        let passes = Passes { folder: scratch.0.join("inputs") };
        assert!(passes.run("sim", || bail!("failed")).is_err());
        assert!(matches!(passes.run("sim", || Ok(Outcome::Skipped(String::new()))), Ok(Outcome::Skipped(_))));
        assert!(matches!(passes.run("sim", || Ok(Outcome::Passed)), Ok(Outcome::Passed)));
        assert!(matches!(passes.run("sim", || bail!("ran again")), Ok(Outcome::Unchanged)));
        assert!(passes.run("model", || bail!("another step runs")).is_err());
        passes.clear().unwrap();
        assert!(passes.run("sim", || bail!("runs again")).is_err());
    }
}
