//! The leader's alarm about the targets of brokers.
//!
//! A broker reports a target that fails. A broker that is down reports nothing, so the leader also looks for access that
//! has ended and stays in a target.

use std::collections::BTreeMap;
use std::time::Duration;

use portcullis_model::{GrantId, GrantState, Label, TenantId};
use tokio::time::Instant;

use crate::node::Node;
use crate::read::decide::DecideError;
use crate::read::view::Freshness;
use crate::tasks::health::Alarm;

/// How long ended access may stay in a target without an alarm.
const REMOVAL_TIME_MAX: Duration = Duration::from_secs(30);
const SCAN_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a scan, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 100;
/// The number of tenants or grants that are read without yielding.
const PAGE_SIZE: usize = 200;

/// What the leader remembers between scans.
#[derive(Default)]
pub(super) struct TargetScan {
    /// When each grant was first seen to await removal. Each scan replaces the map.
    unremoved: BTreeMap<(TenantId, Label, GrantId), Instant>,
    next: Option<Instant>,
    alarm: Option<Alarm>,
}

impl TargetScan {
    /// Scans the targets if that is due, and returns the alarm. A scan that fails leaves the alarm unchanged.
    pub(super) async fn alarm(&mut self, node: &Node) -> Option<Alarm> {
        let started = Instant::now();
        if !node.group_status().leads {
            *self = Self::default();
        } else if self.next.is_none_or(|next| next <= started) {
            if let Err(error) = self.scan(node, started).await {
                tracing::debug!(%error, "cannot read the state of the targets");
            }
            self.next = Some(started + started.elapsed().min(SCAN_TIMEOUT) * PAUSE_FACTOR);
        }
        self.alarm.clone()
    }

    async fn scan(&mut self, node: &Node, now: Instant) -> Result<(), DecideError> {
        let source = node.reads().source(Freshness::MinimizeLatency, now + SCAN_TIMEOUT).await?;
        let mut failing = 0;
        let mut unremoved = BTreeMap::new();
        for (index, tenant) in node.reads().tenants(&source, None, usize::MAX)?.found.items.into_iter().enumerate() {
            if index % PAGE_SIZE == PAGE_SIZE - 1 {
                tokio::task::yield_now().await;
            }
            for target in node.reads().targets(&source, &tenant.id)? {
                failing += u64::from(target.error.is_some());
                let mut after = None;
                loop {
                    let page =
                        node.reads().mirrored_grants(&source, &tenant.id, &target.id, after.as_deref(), PAGE_SIZE)?;
                    let deadline = Instant::now() + SCAN_TIMEOUT;
                    let suspended = node.checks().suspended(&source, &tenant.id, &page.items, deadline).await?;
                    for grant in page.items {
                        if grant.state != GrantState::Active || suspended.contains_key(&grant.id) {
                            let key = (tenant.id.clone(), target.id.clone(), grant.id);
                            let since = self.unremoved.get(&key).copied().unwrap_or(now);
                            unremoved.insert(key, since);
                        }
                    }
                    after = page.next;
                    if after.is_none() {
                        break;
                    }
                    tokio::task::yield_now().await;
                }
            }
        }
        let overdue = unremoved.values().filter(|since| now - **since >= REMOVAL_TIME_MAX).count() as u64;
        self.unremoved = unremoved;
        self.alarm = (failing + overdue > 0).then_some(Alarm::TargetFailing { failing, overdue });
        Ok(())
    }
}
