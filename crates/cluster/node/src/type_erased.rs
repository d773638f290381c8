//! Type-erased handles that reduce compile time.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// A shared value whose type is erased, so that the compiler sees only that it is `Send` and `Sync`.
///
/// Every service method is a future that must be proven [`Send`], for which the compiler inspects everything that the
/// future holds, separately for each method. Without erasure that includes the whole node and its in-memory index,
/// which dominates the server's compile time.
pub struct TypeErased<T>(Arc<dyn Holds<T>>);

trait Holds<T>: Send + Sync {
    fn value(&self) -> &T;
}

impl<T: Send + Sync> Holds<T> for T {
    fn value(&self) -> &T {
        self
    }
}

impl<T: Send + Sync + 'static> From<T> for TypeErased<T> {
    fn from(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for TypeErased<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for TypeErased<T> {
    type Target = T;

    fn deref(&self) -> &T {
        Holds::value(&*self.0)
    }
}

impl<T: fmt::Debug> fmt::Debug for TypeErased<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}
