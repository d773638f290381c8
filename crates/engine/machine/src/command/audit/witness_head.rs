use portcullis_model::{TenantId, WitnessedHead, limit};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::witnessed::Refusal;
use crate::{Effect, State, WriteSet};

/// Stores the latest head of another audit log. Runs in the `system` tenant.
///
/// INVARIANT: the proposer has verified the signatures of both heads and the consistency proof between them. Proofs are
/// not replicated, so they are not verified again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessHead {
    pub log: String,
    /// The key that signed the head.
    pub key: [u8; 32],
    /// All keys that may have signed for the log, this one included.
    pub keys: Vec<[u8; 32]>,
    /// Size and root of the earlier head in the consistency proof.
    pub before: Option<(u64, [u8; 32])>,
    /// The number of leaves.
    pub size: u64,
    /// The Merkle root.
    pub root: [u8; 32],
}

impl WitnessHead {
    /// Returns whether this head extends the stored one, or a refusal if it does not follow from it.
    pub fn follows(&self, kept: &WitnessedHead) -> Result<bool, Refusal> {
        let log = self.log.clone();
        let size = kept.size;
        if !self.keys.contains(&kept.key) {
            return Err(Refusal::KeyMissing(log));
        }
        let last = (kept.size, kept.root);
        let new = (self.size, self.root);
        if self.before.into_iter().chain([new]).any(|visible| visible.0 == last.0 && visible.1 != last.1) {
            return Err(Refusal::Forked { log, size });
        }
        if new == last {
            return Ok(false);
        }
        if self.before != Some(last) || self.size < kept.size {
            return Err(Refusal::Moved { log, size });
        }
        Ok(true)
    }

    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let all = context.state.witnessed_heads()?;
        match all.iter().find(|kept| kept.log == self.log) {
            Some(kept) if !self.follows(kept).map_err(crate::Refusal::Witnessed)? => {
                return Ok(((), Vec::new()));
            }
            None if all.len() >= limit::WITNESSED_LOGS_MAX => {
                return Err(crate::Refusal::Witnessed(Refusal::Full { max: limit::WITNESSED_LOGS_MAX as u64 }).into());
            }
            Some(_) | None => {}
        }
        let Self { log, key, size, root, .. } = self.clone();
        let head = WitnessedHead { log, key, size, root, seen: context.clock.reading };
        Ok(((), vec![Effect::WitnessHead(Box::new(head))]))
    }
}
