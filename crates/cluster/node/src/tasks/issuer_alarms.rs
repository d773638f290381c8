//! Alarms about the keys of token issuers, which are fetched outside the node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::health::Alarm;

/// The current alarm of each issuer. Clones share their content.
#[derive(Clone, Debug, Default)]
pub struct IssuerAlarms(Arc<Mutex<BTreeMap<String, Option<Alarm>>>>);

impl IssuerAlarms {
    /// Raises or clears an issuer's alarm.
    pub fn set(&self, issuer: &str, alarm: Option<Alarm>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(issuer.to_owned(), alarm);
    }

    pub(super) fn raised(&self) -> Vec<Alarm> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).values().flatten().cloned().collect()
    }
}
