//! Health monitoring of the node's disk, memory and clock.
//!
//! When a disk is nearly full, additions are refused, so that revocations can still use the reserved space. One
//! voter's disk is enough, because every voter writes every entry. A learner only raises its alarm: no commit needs it.
//! A leader whose wall clock deviates from the majority uses the confirmed time and transfers leadership.

use std::path::Path;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures::future::join_all;
use nix::sys::statvfs::statvfs;
use portcullis_consensus::clock::WallError;
use portcullis_consensus::{NodeRole, NodeStatus};
use portcullis_model::{NodeId, Revision, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::admin::recovery;
use crate::admin::split::Withheld;
use crate::config::ClockSync;
use crate::facets::Monitor;
use crate::node::Node;
use crate::tasks::issuer_alarms::IssuerAlarms;
use crate::tasks::target_alarms::TargetScan;

const CHECK_EVERY: Duration = Duration::from_secs(2);
const HOUR_MS: i64 = 60 * 60 * 1_000;
/// The remaining certificate lifetime below which renewal is overdue: 14 days. Renewal starts a day earlier.
const CERTIFICATE_LEFT_MS_MIN: i64 = 14 * 24 * HOUR_MS;
/// How long a broken invariant is reported. Nothing shows that its cause is gone.
const INVARIANT_ALARM_MS: u64 = 24 * HOUR_MS.unsigned_abs();
/// Timeout for the leadership transfer of a leader whose clock is wrong.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);

/// A condition that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Alarm {
    #[error("DISK_RESERVE: {free_bytes} bytes are free on the disk, and {reserve_bytes} are kept in reserve")]
    DiskReserve {
        free_bytes: u64,
        /// Space reserved for revocations.
        reserve_bytes: u64,
    },
    #[error("MEMORY_BUDGET: the in-memory index uses about {used_bytes} bytes, and the budget is {budget_bytes}")]
    MemoryBudget {
        /// Estimated size.
        used_bytes: u64,
        budget_bytes: u64,
    },
    #[error("CLOCK_DEVIATES: the clock is {by_ms} ms off the majority of voters")]
    ClockDeviates {
        /// The minimum deviation; negative if this clock is behind.
        by_ms: i64,
    },
    #[error("CLOCK_UNSYNCHRONISED: this machine's clock is not synchronised: run a time daemon")]
    ClockUnsynchronised,
    #[error("CLOCK_ERROR: the clock may be off by {error_ms} ms, and `max-clock-error-ms` is {most_ms}")]
    ClockError {
        /// The error reported by the time daemon.
        error_ms: u64,
        most_ms: u64,
    },
    #[error(
        "TENANTS_SPILLED: checks in {tenants} tenants read relationships from disk because they do not fit in \
         memory"
    )]
    TenantsSpilled { tenants: u64 },
    /// The certificate is about to expire, so renewal is failing.
    #[error(
        "CERTIFICATE_ENDS: this node's certificate expires in {hours} hours and has not been renewed: see the \
         node's log for the cause"
    )]
    CertificateEnds {
        /// Hours until expiry; negative once expired.
        hours: i64,
    },
    #[error(
        "TIME_UNCONFIRMED: the clocks disagree, leaving {by_ms} ms of uncertainty, so time-limited access may \
         be denied: correct them before restarting the node. If they agree, their time is accepted after 60 \
         s"
    )]
    TimeUnconfirmed {
        /// The difference between the earliest and the latest time that may be right.
        by_ms: i64,
    },
    #[error(
        "TIME_AHEAD: the time of the log is {by_ms} ms ahead of the clocks, so time-limited access cannot be \
         granted: if the clocks are right, run `cluster reset-time`"
    )]
    TimeAhead {
        /// The difference.
        by_ms: i64,
    },
    /// An issuer's keys are still trusted although they cannot be refreshed.
    #[error(
        "JWKS_STALE: the keys of `{issuer}` were last fetched {minutes} minutes ago, so keys that it has withdrawn \
         are still trusted: see the node's log for the cause"
    )]
    JwksStale {
        issuer: String,
        /// The age of the keys.
        minutes: u64,
    },
    /// An issuer's keys were never fetched, or have exceeded their maximum age.
    #[error(
        "JWKS_UNAVAILABLE: the keys of `{issuer}` cannot be fetched, so its tokens are refused: see the node's log \
         for the cause"
    )]
    JwksUnavailable { issuer: String },
    #[error("BACKUP_FAILED: the scheduled backup failed: {cause}")]
    BackupFailed { cause: String },
    #[error(
        "AUTHORITY_ENDS: the certificate authority expires in {days} days, and clients then reject every node: run \
         `cluster authority rotate`"
    )]
    AuthorityEnds {
        /// Days until expiry; negative once expired.
        days: i64,
    },
    #[error("SERVING_CERTIFICATE_ENDS: the certificate in `tls-cert-file` expires in {hours} hours: replace it")]
    ServingCertificateEnds {
        /// Hours until expiry; negative once expired.
        hours: i64,
    },
    #[error("ARCHIVE_FAILED: changes cannot be archived: {cause}")]
    ArchiveFailed { cause: String },
    /// A broker's target fails, or keeps access that has ended.
    #[error(
        "TARGET_FAILING: brokers report {failing} failing targets, and the removal of {overdue} grants is overdue: see \
         `target list`"
    )]
    TargetFailing {
        /// The number of targets whose broker reports an error.
        failing: u64,
        /// The number of ended or suspended grants that stay in a target.
        overdue: u64,
    },
    /// A command was refused, or answered early with a wrong outcome, because of a defect.
    #[error(
        "INVARIANT_BROKEN: the command at revision {revision} was refused or answered wrongly because of a defect in Portcullis: see the node's \
         log, and report it"
    )]
    InvariantBroken { revision: Revision },
    /// The node refuses to serve, because its peers run another cluster with the same data.
    #[error("CLUSTER_SPLIT: {cause}")]
    ClusterSplit {
        /// The other cluster, and the remedy.
        cause: String,
    },
    /// The leader of a shard cannot reach the root.
    #[error(
        "SYSTEM_COPY_STALE: this shard has not heard from the root for {seconds} s, so it accepts callers that were \
         revoked since: restore the link, or use `shard block`"
    )]
    SystemCopyStale { seconds: u64 },
    /// The root lacks changes that a shard has copied, and no recovery explains that.
    #[error(
        "ROOT_REVERTED: the root runs on an older copy of its data, so this shard copies nothing from it, and accepts \
         callers that are revoked there: recover the root as the runbook says, and until then use `shard block`"
    )]
    RootReverted,
}

/// A member whose disk is nearly full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LowDisk {
    pub node: NodeId,
    /// Its free space, in bytes.
    pub free_bytes: u64,
    /// Its reserved space, in bytes.
    pub reserve_bytes: u64,
}

/// The results of the last health check.
#[derive(Debug, Default)]
pub(crate) struct Health {
    seen: Mutex<Seen>,
    backup_failure: Mutex<Option<String>>,
    archive_failure: Mutex<Option<String>>,
    target_alarm: Mutex<Option<Alarm>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    free_bytes: Option<u64>,
    /// A voter that is low on disk space. Set only on the leader.
    low_disk: Option<LowDisk>,
    /// The clock error reported by the OS.
    wall_error: WallError,
}

impl Health {
    fn seen(&self) -> Seen {
        *self.seen.lock().expect("INVARIANT: nothing panics while holding the health lock")
    }

    fn see(&self, seen: Seen) {
        *self.seen.lock().expect("INVARIANT: nothing panics while holding the health lock") = seen;
    }
}

/// Returns an alarm if the certificate's renewal is overdue.
fn certificate_alarm(ends: Timestamp, now: Timestamp) -> Option<Alarm> {
    let left_ms = ends.0.saturating_sub(now.0);
    (left_ms < CERTIFICATE_LEFT_MS_MIN).then_some(Alarm::CertificateEnds { hours: left_ms.div_euclid(HOUR_MS) })
}

impl Monitor<'_> {
    /// Returns the free space on the data folder's disk, in bytes; `None` until it has been measured.
    pub fn disk_free_bytes(self) -> Option<u64> {
        self.node.health.seen().free_bytes
    }

    pub fn resident_bytes(self) -> u64 {
        self.node.reader.view().resident.bytes_estimate()
    }

    /// Returns the number of tenants whose relationships do not fit in memory.
    pub fn spilled_tenants(self) -> u64 {
        let loading = self.load_progress().tenants;
        (self.node.reader.view().resident.spilled() as u64).saturating_sub(loading)
    }

    pub fn set_backup_failure(self, cause: Option<String>) {
        *self.node.health.backup_failure.lock().expect("INVARIANT: nothing panics while holding it") = cause;
    }

    pub fn set_archive_failure(self, cause: Option<String>) {
        *self.node.health.archive_failure.lock().expect("INVARIANT: nothing panics while holding it") = cause;
    }

    pub fn alarms(self) -> Vec<Alarm> {
        let seen = self.node.health.seen();
        let reserve_bytes = self.node.process.config.disk_reserve_bytes;
        let certificates =
            *self.node.process.certificate_times.lock().expect("INVARIANT: nothing panics while holding it");
        let disk = seen.free_bytes.filter(|free| *free < reserve_bytes);
        let used_bytes = self.resident_bytes();
        let budget_bytes = self.node.process.config.memory_budget_bytes;
        let archive =
            self.node.health.archive_failure.lock().expect("INVARIANT: nothing panics while holding it").clone();
        let backup =
            self.node.health.backup_failure.lock().expect("INVARIANT: nothing panics while holding it").clone();
        [
            disk.map(|free_bytes| Alarm::DiskReserve { free_bytes, reserve_bytes }),
            (used_bytes > budget_bytes).then_some(Alarm::MemoryBudget { used_bytes, budget_bytes }),
            self.clock_alarm(),
            Some(self.spilled_tenants())
                .filter(|tenants| *tenants > 0)
                .map(|tenants| Alarm::TenantsSpilled { tenants }),
            self.node.process().certificate_ends().and_then(|ends| certificate_alarm(ends, self.node.wall().reading)),
            self.node
                .reader
                .broken_invariant()
                .filter(|(_, at)| self.node.wall().reading < at.plus_ms(INVARIANT_ALARM_MS))
                .map(|(revision, _)| Alarm::InvariantBroken { revision }),
            match self.node.process().withheld() {
                Some(Withheld::Split(cause)) => Some(Alarm::ClusterSplit { cause }),
                Some(Withheld::Asking) | None => None,
            },
            backup.map(|cause| Alarm::BackupFailed { cause }),
            self.node.copy.alarm(),
            archive.map(|cause| Alarm::ArchiveFailed { cause }),
            self.node.health.target_alarm.lock().expect("INVARIANT: nothing panics while holding it").clone(),
        ]
        .into_iter()
        .flatten()
        .chain(self.node.time_alarms())
        .chain(certificates.alarms(self.node.wall().reading))
        .chain(self.node.process.issuers.get().into_iter().flat_map(IssuerAlarms::raised))
        .collect()
    }

    /// Returns an alarm for the clock status that the OS reports, unless that is ignored.
    fn clock_alarm(self) -> Option<Alarm> {
        match self.node.process.config.clock_sync {
            ClockSync::Ignore => None,
            ClockSync::Warn | ClockSync::Require => {
                clock_alarm(self.node.health.seen().wall_error, self.node.process.config.max_clock_error_ms)
            }
        }
    }

    /// Returns why the clock makes the node not ready, if a synchronised clock is required.
    pub fn unready_clock(self) -> Option<String> {
        if self.node.process.config.clock_sync != ClockSync::Require {
            return None;
        }
        match (self.clock_alarm(), self.node.process.clock.wall_error()) {
            (Some(alarm), _) => Some(alarm.to_string()),
            (None, WallError::Unknown) => {
                Some("CLOCK_UNKNOWN: this machine does not report whether its clock is synchronised".to_owned())
            }
            (None, WallError::Kept(_) | WallError::Unsynchronised) => None,
        }
    }

    /// Returns a voter that this leader knows to be low on disk space.
    pub(crate) fn low_disk(self) -> Option<LowDisk> {
        self.node.health.seen().low_disk
    }
}

/// Runs periodic health checks until the node is dropped.
pub(crate) async fn monitor_health(node: Weak<Node>) {
    let mut ticks = tokio::time::interval(CHECK_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut targets = TargetScan::default();
    loop {
        ticks.tick().await;
        let Some(node) = node.upgrade() else { return };
        node.accounts.close(|tenant| node.reader.view().resident.tenant(tenant).is_none());
        let before = node.monitor().clock_alarm();
        let seen = check_health(&node).await;
        node.health.see(seen);
        if node.is_root() {
            node.process.uses.keep(node.wall().reading);
            recovery::go_on(&node).await;
        }
        // The error grows at every check, so only a new kind of alarm is logged.
        let kind_before = before.as_ref().map(std::mem::discriminant);
        if let Some(alarm) =
            node.monitor().clock_alarm().filter(|alarm| kind_before != Some(std::mem::discriminant(alarm)))
        {
            tracing::warn!(%alarm, "this machine's clock is unreliable");
        }
        if let Some(by_ms) = node.clock_deviation_ms()
            && node.group_status().leads
        {
            tracing::error!(by_ms, "the leader's clock is wrong; transferring leadership");
            hand_over(&node).await;
        }
        let target_alarm = targets.alarm(&node).await;
        *node.health.target_alarm.lock().expect("INVARIANT: nothing panics while holding it") = target_alarm;
    }
}

async fn check_health(node: &Arc<Node>) -> Seen {
    let free_bytes = free_bytes(&node.process.config.data_dir);
    if let Some(free_bytes) = free_bytes {
        let spare_bytes = free_bytes.saturating_sub(node.process.config.disk_reserve_bytes);
        node.group.limit_retained_log(spare_bytes);
        node.process.config.databases.pool.limit_growth(spare_bytes);
    }
    let wall_error = node.process.clock.wall_error();
    let status = node.group_status();
    if !status.leads {
        return Seen { free_bytes, wall_error, ..Seen::default() };
    }
    let others = status.nodes.iter().filter(|member| member.id != node.id());
    let reports = join_all(others.map(|member| fetch_report(node, member))).await;
    let own = free_bytes.map(|free_bytes| LowDisk {
        node: node.id(),
        free_bytes,
        reserve_bytes: node.process.config.disk_reserve_bytes,
    });
    let disks = reports.iter().filter_map(|report| report.disk).chain(own);
    // Other shards copy the root's version.
    if node.is_root() {
        let outside = node.versions_outside().await;
        node.raise_version(reports.iter().map(|report| report.command_version).chain(outside)).await;
    }
    Seen {
        free_bytes,
        low_disk: disks.filter(|disk| disk.free_bytes < disk.reserve_bytes).min_by_key(|disk| disk.free_bytes),
        wall_error,
    }
}

/// Returns an alarm for a reported clock error, given the bound `most_ms`.
fn clock_alarm(wall_error: WallError, most_ms: u64) -> Option<Alarm> {
    match wall_error {
        WallError::Unsynchronised => Some(Alarm::ClockUnsynchronised),
        WallError::Kept(error_ms) => (error_ms > most_ms).then_some(Alarm::ClockError { error_ms, most_ms }),
        WallError::Unknown => None,
    }
}

/// A member's reported status.
struct MemberReport {
    /// Its disk, if it is a voter.
    disk: Option<LowDisk>,
    /// The newest command version that it supports.
    command_version: Option<u32>,
}

async fn fetch_report(node: &Arc<Node>, member: &NodeStatus) -> MemberReport {
    let about = node.fetch_status(member).await;
    let disk = if member.role != NodeRole::Learner
        && let Some(about) = &about
        && let Some(free_bytes) = about.disk_free_bytes
    {
        Some(LowDisk { node: member.id, free_bytes, reserve_bytes: about.disk_reserve_bytes })
    } else {
        None
    };
    MemberReport { disk, command_version: about.as_ref().map(|about| about.command_version) }
}

async fn hand_over(node: &Arc<Node>) {
    if let Err(error) = node.admin().transfer_leader(None, Instant::now() + HAND_OVER_TIMEOUT).await {
        tracing::warn!(%error, "leadership transfer failed");
    }
}

pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    match statvfs(path) {
        Ok(disk) => Some(disk.blocks_available().saturating_mul(disk.fragment_size())),
        Err(error) => {
            tracing::warn!(%error, folder = %path.display(), "cannot read the free disk space");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overdue_certificate_renewal_raises_an_alarm() {
        let (now, day) = (Timestamp(1_000), 24 * HOUR_MS);
        let alarm = |left_ms: i64| certificate_alarm(Timestamp(now.0 + left_ms), now);
        assert_eq!(alarm(15 * day), None, "when it is renewed");
        assert_eq!(alarm(14 * day), None);
        assert_eq!(alarm(14 * day - 1), Some(Alarm::CertificateEnds { hours: 14 * 24 - 1 }));
        assert_eq!(alarm(-1), Some(Alarm::CertificateEnds { hours: -1 }));
    }

    #[test]
    fn a_clock_error_reported_by_the_os_raises_an_alarm() {
        assert_eq!(clock_alarm(WallError::Kept(250), 250), None);
        assert_eq!(clock_alarm(WallError::Kept(251), 250), Some(Alarm::ClockError { error_ms: 251, most_ms: 250 }));
        assert_eq!(clock_alarm(WallError::Unsynchronised, u64::MAX), Some(Alarm::ClockUnsynchronised));
        assert_eq!(clock_alarm(WallError::Unknown, 0), None);
    }
}
