//! Alarms about the keys of token issuers, which are fetched outside the node.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::health::Alarm;

/// The current alarm of each configured issuer that has one. Clones share their content.
#[derive(Clone, Debug, Default)]
pub struct IssuerAlarms(Arc<Mutex<BTreeMap<String, Alarm>>>);

impl IssuerAlarms {
    /// Raises or clears an issuer's alarm.
    pub fn set(&self, issuer: &str, alarm: Option<Alarm>) {
        let mut alarms = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match alarm {
            Some(alarm) => alarms.insert(issuer.to_owned(), alarm),
            None => alarms.remove(issuer),
        };
    }

    pub(super) fn raised(&self) -> Vec<Alarm> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }
}
