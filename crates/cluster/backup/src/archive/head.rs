//! The file `head` of an archive.
//!
//! Its first line is the revision, which is all that release 0.2.0 writes. That release reads 32 bytes, so the line is padded.

use portcullis_model::{Revision, Timestamp};
use portcullis_storage::state::AuditMark;
use serde::{Deserialize, Serialize};

use crate::checksum::{sealed, unsealed};

/// The end of an archive. It is not encrypted, because nodes cannot decrypt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The revision up to which the archive has been written.
    pub revision: Revision,
    /// A point of the history that was archived. `None` if only the revision is known.
    pub audit: Option<AuditMark>,
    /// The time of the last change.
    pub changed_at: Option<Timestamp>,
    /// The running CRC-32C of the segments' files.
    pub checksum: u32,
    /// The last revision that was archived after an erasure had rewritten it. Earlier backups cannot be replayed past it.
    pub altered: Revision,
}

impl Head {
    pub(super) fn encode(&self) -> Vec<u8> {
        format!("{:<31}\n{}", self.revision.0, sealed(self)).into_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (first, rest) = std::str::from_utf8(bytes).ok()?.split_once('\n')?;
        let revision = Revision(first.trim().parse().ok()?);
        if rest.is_empty() && first == revision.0.to_string() {
            return Some(Self { revision, ..Self::default() });
        }
        unsealed::<Self>(rest).filter(|head| head.revision == revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_damage_gives_another_head_and_both_releases_read_each_other() {
        let head =
            Head { revision: Revision(17), audit: Some(AuditMark { size: 9, root: [3; 32] }), ..Head::default() };
        let bytes = head.encode();
        assert_eq!(Head::decode(&bytes), Some(head));
        for index in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[index] ^= 1;
            for damaged in [&flipped[..], &bytes[..index]] {
                assert!(Head::decode(damaged).is_none_or(|found| found == head), "{index}");
            }
        }
        assert_eq!(String::from_utf8_lossy(&bytes[..32]).trim(), "17");
        assert_eq!(Head::decode(b"17\n"), Some(Head { revision: Revision(17), ..Head::default() }));
    }
}
