//! Periodically runs the detection rules over denials and changes, and raises the resulting alerts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use portcullis_detection::{Denial, Detector, Raised};
use portcullis_machine::{Change, Effect};
use portcullis_model::{Alert, AlertRule, Revision, Subject, TenantId, Timestamp};
use portcullis_node::{Erased, ErasureSubscription, Node, ViewError, WriteError};
use portcullis_pki::ClusterKey;
use portcullis_pki::tls::Credentials;
use tokio::time::{Instant, MissedTickBehavior};

use super::Shared;
use super::activity::activities;
use crate::meter;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// Number of past changes that a new leader replays to rebuild the detector's state.
const BACK_MAX: u64 = 50_000;
/// Maximum age of a change that can raise an alert, in milliseconds. Older alerts were raised by an earlier leader, or
/// are too late.
const AGE_MS_MAX: u64 = 60 * 60 * 1_000;
/// Maximum number of alerts queued while there is no leader. The oldest are dropped first.
const WAITING_MAX: usize = 1_000;
/// Timeout for raising one alert.
const RAISE_TIMEOUT: Duration = Duration::from_secs(5);

struct Scanner {
    detector: Detector,
    erasures: ErasureSubscription,
    /// The last revision that was scanned.
    reached: Revision,
    /// When the tenants that the detector has seen were created. Deleted ones are removed whenever the map has doubled.
    tenants: BTreeMap<TenantId, Revision>,
    /// The size of `tenants` after the last removal.
    tenants_kept: usize,
    /// The alerts to raise, each with the creation of its tenant. Each scan leaves at most [`WAITING_MAX`].
    waiting: VecDeque<(Raised, Revision)>,
}

/// Scans periodically until the node is dropped.
pub(super) async fn run_scanner(node: Weak<Node>, shared: Arc<Shared>, credentials: Option<Credentials>) {
    let mut ticks = tokio::time::interval(POLL_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let detector = Detector::new(&shared.rules);
    let Some(erasures) = node.upgrade().map(|node| node.history().subscribe_to_erasures()) else { return };
    let mut looking = Scanner {
        detector,
        erasures,
        reached: Revision(0),
        tenants: BTreeMap::new(),
        tenants_kept: 0,
        waiting: VecDeque::new(),
    };
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        let Some(cluster) = node.cluster() else { continue };
        let secret = ClusterKey::of(credentials.as_ref(), cluster).derive(cluster, "alert keys");
        let at = node.wall().reading;
        for (tenant, revision, subject, resource) in shared.denials.take() {
            let Some(created) = looking.creation(&node, &tenant, revision) else { continue };
            let denial = Denial { at, tenant, subject, resource };
            let is_new = |alert: &Alert| {
                let is_same = |(other, _): &(Raised, _)| {
                    (&other.tenant, other.alert.rule, &other.alert.subject)
                        == (&denial.tenant, alert.rule, &alert.subject)
                };
                !looking.waiting.iter().any(is_same)
                    && !node.events().was_raised(&denial.tenant, alert, &secret).unwrap_or(false)
            };
            let raised = looking.detector.denied(&denial, &is_new);
            looking.waiting.extend(raised.into_iter().map(|raised| (raised, created)));
        }
        if node.events().runs_detection_rules()
            && let Err(error) = looking.follow(&node, at).await
        {
            tracing::warn!(%error, "failed to scan changes for alerts, will retry");
        }
        looking.raise_queued(&node, &secret).await;
    }
}

/// Returns whether an effect is the alert that an update of an entitlement raises itself.
fn is_weakening(effect: &Effect) -> bool {
    matches!(effect, Effect::Alert { alert, .. } if alert.rule == AlertRule::ApprovalWeakened)
}

impl Scanner {
    /// Returns when the tenant of an event at `revision` was created, or `None` if it has been deleted since.
    fn creation(&mut self, node: &Node, tenant: &TenantId, revision: Revision) -> Option<Revision> {
        let created = node.reads().tenant_created(tenant).filter(|created| *created <= revision)?;
        if self.tenants.insert(tenant.clone(), created).is_some_and(|known| known != created) {
            self.detector.forget(&|of| of == tenant);
        }
        if self.tenants.len() > 2 * self.tenants_kept {
            self.tenants.retain(|known, _| known == tenant || node.reads().tenant_created(known).is_some());
            self.tenants_kept = self.tenants.len();
            self.detector.forget(&|of| !self.tenants.contains_key(of));
        }
        Some(created)
    }

    /// Scans all currently visible changes. Later ones are left to the next scan.
    async fn follow(&mut self, node: &Arc<Node>, now: Timestamp) -> Result<(), ViewError> {
        let upto = node.visible();
        self.reached = self.reached.max(Revision(upto.0.saturating_sub(BACK_MAX)));
        while self.reached < upto {
            let (changes, reached) = node.watches().changes(self.reached).await?;
            // A record with a pseudonym would raise its alert again, about another name.
            // The root judges the changes that other shards copy.
            let is_copied = |change: &Change| change.command.name() == "CopySystem";
            let may_alert =
                |change: &Change| now < change.at.plus_ms(AGE_MS_MAX) && !change.is_altered() && !is_copied(change);
            let judged = changes.iter().filter(|change| may_alert(change)).cloned().collect();
            let mut expansions = node.events().expansions(judged).await?.into_iter();
            for change in &changes {
                let expansion = if may_alert(change) { expansions.next().flatten() } else { None };
                if may_alert(change) && change.effects.iter().any(is_weakening) {
                    meter::alert_raised(AlertRule::ApprovalWeakened);
                }
                let Some(created) = self.creation(node, &change.tenant, change.revision) else { continue };
                for activity in activities(change, expansion) {
                    // The detector must see every activity, including those that may not raise an alert.
                    let raised = self.detector.done(&activity).into_iter().map(|raised| (raised, created));
                    if may_alert(change) {
                        self.waiting.extend(raised);
                    }
                }
            }
            self.reached = reached;
        }
        Ok(())
    }

    /// Raises the queued alerts. Those that cannot be raised yet stay queued.
    async fn raise_queued(&mut self, node: &Node, secret: &[u8; 32]) {
        while self.waiting.len() > WAITING_MAX {
            self.waiting.pop_front();
        }
        self.forget_erased();
        while let Some((Raised { tenant, alert }, created)) = self.waiting.front()
            && node.events().can_alert()
        {
            let rule = alert.rule;
            match node.events().raise(tenant, *created, alert.clone(), secret, Instant::now() + RAISE_TIMEOUT).await {
                Ok(true) => {
                    meter::alert_raised(rule);
                    tracing::info!(%tenant, %rule, "an alert was raised");
                }
                Ok(false) => {}
                // The tenant was deleted.
                Err(WriteError::Refused { refusal, .. }) => {
                    tracing::info!(%tenant, %rule, %refusal, "dropping an alert that was refused");
                }
                Err(error) => return tracing::info!(%tenant, %rule, %error, "failed to raise an alert, will retry"),
            }
            self.waiting.pop_front();
            self.forget_erased();
        }
    }

    /// Drops the counts and the queued alerts of erased subjects, since an alert would store the name again.
    fn forget_erased(&mut self) {
        let erased = self.erasures.take();
        if erased == Erased::default() {
            return;
        }
        let is_erased = |subject: &Subject| match subject {
            Subject::Object(object) | Subject::Userset { object, .. } => erased.may_include(object),
            Subject::Wildcard(_) => false,
        };
        self.detector.forget_subjects(&is_erased);
        self.waiting.retain(|(Raised { alert, .. }, _)| {
            !is_erased(&alert.subject) && alert.with.as_ref().is_none_or(|object| !erased.may_include(object))
        });
    }
}
