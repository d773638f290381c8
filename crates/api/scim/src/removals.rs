//! The part of a request that ends access. It is applied even if the rest is refused, because a provider that repeats the same
//! request would otherwise never end that access.

use crate::patch::{self, Editor};
use crate::value::Verb;
use crate::{Document, Kind, Members};

/// A deactivation, or the removal of members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removals {
    deactivates: bool,
    members: Members,
}

impl Removals {
    /// Returns the deactivation of a user.
    pub fn deactivation() -> Self {
        Self { deactivates: true, members: Members { only_removes: true, ..Members::default() } }
    }

    /// Returns what the body of a PUT removes, if anything.
    pub fn of_replacement(kind: Kind, body: &[u8]) -> Option<Self> {
        let mut editor = Editor::of_access(kind);
        editor.merge(Verb::Replace, &crate::parse_object(body).ok()?).ok()?;
        Self::of(editor)
    }

    /// Returns what the valid operations of a PATCH remove, if anything.
    pub fn of_patch(kind: Kind, body: &[u8]) -> Option<Self> {
        let mut editor = Editor::of_access(kind);
        for operation in patch::operations(body).ok()?.flatten() {
            editor.operate(&operation).ok();
        }
        Self::of(editor)
    }

    /// Returns the document after the removals, and the change of its members.
    pub fn apply(self, mut document: Document) -> (Document, Members) {
        if self.deactivates {
            document.set_active(false);
        }
        (document, self.members)
    }

    fn of(editor: Editor) -> Option<Self> {
        let deactivates = editor.document.active() == Some(false);
        let members = editor.members;
        let removes = deactivates || members.replaces || !members.remove.is_empty();
        removes.then_some(Self { deactivates, members: Members { only_removes: true, ..members } })
    }
}
