//! Shares the result of compiling a text among all its users in the process.
//!
//! A legal schema can take seconds to compile, and the state machine applies one command at a time. A node therefore
//! compiles the text before the command is proposed and holds on to the result, and the state machine, the in-memory index and
//! historical reads all find it here.
//!
//! INVARIANT: sharing never changes a result, which depends only on the edition and the text. Nothing is kept once its last
//! user has dropped it.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use portcullis_caveat::Edition;

use crate::compile::compile_in;
use crate::problem::Problems;
use crate::schema::Schema;

type Entries = BTreeMap<Edition, BTreeMap<Arc<str>, Weak<Entry>>>;

static IN_USE: Mutex<Entries> = Mutex::new(BTreeMap::new());

thread_local! {
    static BYTES_COMPILED: Cell<usize> = const { Cell::new(0) };
}

/// The result of compiling a text. The text is not compiled again while this value, or a schema taken from it, exists.
#[derive(Clone, Debug)]
pub struct Shared(Arc<Entry>);

#[derive(Debug)]
struct Entry {
    edition: Edition,
    text: Arc<str>,
    result: Result<Schema, Problems>,
}

impl Shared {
    /// Compiles a text, unless the result is already in use.
    pub fn compile(edition: Edition, text: &str) -> Self {
        let known = in_use().get(&edition).and_then(|texts| texts.get(text)).and_then(Weak::upgrade);
        if let Some(entry) = known {
            return Self(entry);
        }
        // The lock is not held meanwhile, so that no other text waits for this one.
        BYTES_COMPILED.set(BYTES_COMPILED.get() + text.len());
        let entry = Arc::new(Entry { edition, text: text.into(), result: compile_in(edition, text) });
        let first = {
            let mut entries = in_use();
            let registered = entries.entry(edition).or_default().entry(Arc::clone(&entry.text)).or_default();
            let first = registered.upgrade();
            if first.is_none() {
                *registered = Arc::downgrade(&entry);
            }
            first
        };
        Self(first.unwrap_or(entry))
    }

    pub(crate) fn text(&self) -> &str {
        &self.0.text
    }

    /// Returns the schema, or the problems of the text.
    pub fn schema(&self) -> Result<Schema, &Problems> {
        self.0.result.as_ref().map(|schema| schema.holding(self.clone()))
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        // Another thread may have registered the same text again.
        if let Some(texts) = in_use().get_mut(&self.edition)
            && texts.get(&self.text).is_some_and(|entry| entry.strong_count() == 0)
        {
            texts.remove(&self.text);
        }
    }
}

/// Returns how much text [`Shared::compile`] has compiled on the calling thread. Tests measure the work of `apply` with it.
pub fn bytes_compiled_on_this_thread() -> usize {
    BYTES_COMPILED.get()
}

fn in_use() -> MutexGuard<'static, Entries> {
    IN_USE.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_compiled_once_while_it_is_in_use() {
        let text = "use grants definition shared_once {}";
        let schema = Shared::compile(Edition::LATEST, text).schema().unwrap();
        let before = bytes_compiled_on_this_thread();
        assert_eq!(Shared::compile(Edition::LATEST, text).schema().unwrap(), schema);
        assert_eq!(bytes_compiled_on_this_thread(), before);
        assert!(Shared::compile(Edition::V8, text).schema().is_err());
        drop(schema);
        assert!(in_use().values().all(|texts| !texts.contains_key(text)));
    }
}
