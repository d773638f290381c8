//! Lets a witness cross the leaves that were pruned after its last head. Only their export proves that the log has grown from it.

use std::io::BufRead as _;
use std::path::Path;

use anyhow::Context as _;
use portcullis_audit::export::{self, VerifyError};
use portcullis_audit::witness::Witness;
use portcullis_client::Error;

use super::Watching;
use crate::command::audit::verify_export;

/// Returns whether a proof was refused because its first head is among the pruned leaves.
pub(super) fn is_needed(error: &Error) -> bool {
    error.reason() == "LEAVES_PRUNED"
}

impl Watching {
    /// Continues from an export's head, unless the stored one is later. Returns the problem if the two contradict each other.
    pub(super) fn follow_export(&mut self, file: &Path) -> anyhow::Result<Option<String>> {
        let name = file.display().to_string();
        let verified = match verify_export(file, &self.keys, self.witness.last().map(|last| last.head))? {
            Ok((verified, _)) => verified,
            Err(VerifyError::Elsewhere { size, to, .. }) if to < size => return Ok(None),
            Err(flaw) if flaw.shows_change() => return Ok(Some(format!("`{name}`: {flaw}"))),
            Err(flaw) => return Err(flaw).with_context(|| format!("`{name}` does not continue the last stored head")),
        };
        let last_line = portcullis_input::open(file)?.with_one_final_newline().split(b'\n').last().transpose()?;
        let checkpoint = last_line.and_then(|line| export::checkpoint(&line));
        let head = checkpoint.and_then(|checkpoint| self.witness.open(&name, &checkpoint).ok());
        let head = head.filter(|head| head.head == verified.head).with_context(|| format!("`{name}` has changed"))?;
        if self.witness.last().is_none_or(|last| last.head != head.head) {
            self.witness = Witness::new(self.keys.clone())?;
            self.witness.take(head, &[])?;
            self.keep()?;
        }
        Ok(None)
    }
}
