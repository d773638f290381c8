//! The nodes that stand for the subject of a check.

use portcullis_model::{Subject, TypeName};

use crate::snapshot::{NodeKey, Snapshot};

/// The subject being checked and the wildcard of its type. Each is `None` if no stored data mentions it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CheckedSubject {
    pub(crate) subject: Option<NodeKey>,
    pub(crate) wildcard: Option<NodeKey>,
}

impl CheckedSubject {
    pub(crate) fn new<S: Snapshot>(snapshot: &S, subject: &Subject) -> Self {
        let wildcard = wildcard_of(subject).and_then(|object_type| snapshot.wildcard(object_type));
        Self { subject: snapshot.subject(subject), wildcard: wildcard.map(NodeKey::object) }
    }

    #[inline]
    pub(crate) fn nodes(self) -> impl Iterator<Item = NodeKey> {
        self.subject.into_iter().chain(self.wildcard)
    }
}

/// Returns the type of the wildcard that matches `subject`.
pub(crate) fn wildcard_of(subject: &Subject) -> Option<&TypeName> {
    match subject {
        Subject::Object(object) => Some(&object.object_type),
        // The members of a group need not be all of one type.
        Subject::Userset { .. } | Subject::Wildcard(_) => None,
    }
}
