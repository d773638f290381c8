//! The list of references that block an erasure.

use std::fmt;
use std::mem::discriminant;

use portcullis_storage::state::InUse;

/// The maximum number of references of one kind that are named.
const NAMED_MAX: usize = 16;
/// The size that the list is shortened to, in bytes once percent-encoded. Clients receive an error message in a header of limited
/// size, and a longer one would lose its middle.
const TEXT_BYTES_MAX: usize = 1_500;

/// The live references to a subject, by kind. Every kind is displayed, and references that do not fit are counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blockers {
    kinds: Vec<Kind>,
    /// Whether the deadline ended the scan early.
    pub(super) is_partial: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Kind {
    /// The first references. Never empty.
    named: Vec<InUse>,
    count: usize,
}

impl Blockers {
    pub(super) fn add(&mut self, reference: InUse) {
        match self.kinds.iter_mut().find(|kind| discriminant(&kind.named[0]) == discriminant(&reference)) {
            // Several rows may give the same reference.
            Some(kind) if kind.named.contains(&reference) => {}
            Some(kind) => {
                kind.count += 1;
                if kind.named.len() < NAMED_MAX {
                    kind.named.push(reference);
                }
            }
            None => self.kinds.push(Kind { named: vec![reference], count: 1 }),
        }
    }

    /// Returns a line for each of the first `max` references of each kind.
    fn text(&self, max: usize) -> String {
        let mut lines = Vec::new();
        for kind in &self.kinds {
            lines.extend(kind.named.iter().take(max).map(|reference| format!("\n- {reference}")));
            if kind.count > max {
                lines.push(format!(" (and {} more of this kind)", kind.count - max));
            }
        }
        lines.concat()
    }
}

impl fmt::Display for Blockers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fitting = (2..=NAMED_MAX).rev().map(|max| self.text(max)).find(|text| encoded_len(text) <= TEXT_BYTES_MAX);
        f.write_str(&fitting.unwrap_or_else(|| self.text(1)))?;
        if self.is_partial {
            f.write_str("\nthe deadline ended the search early: use a longer timeout to list the rest")?;
        }
        Ok(())
    }
}

fn encoded_len(text: &str) -> usize {
    text.bytes().map(|byte| if byte.is_ascii_alphanumeric() { 1 } else { 3 }).sum()
}

#[cfg(test)]
mod tests {
    use portcullis_model::TenantId;

    use super::*;

    #[test]
    fn many_references_of_one_kind_do_not_hide_another() {
        let mut blockers = Blockers::default();
        for nth in 0..1_000 {
            blockers.add(InUse::Grant(TenantId::system(), format!("g{nth:080}").parse().unwrap()));
        }
        blockers.add(InUse::Risk(TenantId::system()));
        let text = blockers.to_string();
        let named = text.matches("- grant").count();
        assert!(named > 1 && encoded_len(&text) <= TEXT_BYTES_MAX, "{text}");
        assert!(text.contains(&format!("(and {} more of this kind)", 1_000 - named)), "{text}");
        assert!(text.ends_with("remove the score"), "{text}");
    }
}
