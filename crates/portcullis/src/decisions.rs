//! Configures and starts a node's decision log.

use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use portcullis_decisions::{Access, Erasure, Log, Options, Policy, Replica, Retention, folder};
use portcullis_model::{GrantId, Revision, TenantId};
use portcullis_node::{CompletedErasure, Config, Node};
use portcullis_settings::Settings;

const MIB: u64 = 1_024 * 1_024;
const DAY_S: u64 = 24 * 60 * 60;
/// Space for the segment that is being written, plus the remainder of the previous one.
const MIB_MIN: u64 = 32;
/// The setting that disables the log.
const OFF: &str = "off";

/// Returns the log's options, or `None` if it is disabled.
pub(crate) fn options(settings: &Settings, config: &Config) -> anyhow::Result<Option<Options>> {
    let days = settings.decision_log_days.value;
    let mib = settings.decision_log_mib.value;
    Ok(policy(settings)?.map(|policy| Options {
        group: portcullis_node::ROOT_GROUP,
        folder: config.data_dir.join(folder::NAME),
        node: config.id,
        policy,
        keep: Retention { age: Duration::from_secs(days.saturating_mul(DAY_S)), bytes: mib.saturating_mul(MIB) },
    }))
}

/// Checks the log's settings. Returns what it records, or `None` if it is disabled.
pub(crate) fn policy(settings: &Settings) -> anyhow::Result<Option<Policy>> {
    let rules = &settings.decision_log.value;
    let days = settings.decision_log_days.value;
    let mib = settings.decision_log_mib.value;
    if rules == OFF {
        return Ok(None);
    }
    if days == 0 {
        bail!("decision-log-days: `0` is not allowed: use at least 1, or `--decision-log off`");
    }
    if mib < MIB_MIN {
        bail!("decision-log-mib: `{mib}` is too small: use at least {MIB_MIN}, or `--decision-log off`");
    }
    Ok(Some(rules.parse().context("decision-log")?))
}

/// Gives each other shard a log in its own folder, which is deleted with the shard's data.
pub(crate) fn of_shards(options: Options) -> portcullis_server::DecisionLogs {
    Arc::new(move |node| {
        let group = node.group_id();
        let folder = node.process().folder_of(group).join(folder::NAME);
        start(Some(Options { group, folder, ..options.clone() }), node).map_err(|error| format!("{error:#}"))
    })
}

pub(crate) fn start(options: Option<Options>, node: &Arc<Node>) -> anyhow::Result<Log> {
    let Some(options) = options else { return Ok(Log::default()) };
    Log::start(options, Box::new(Logged(Arc::downgrade(node)))).context("cannot start the decision log")
}

struct Logged(Weak<Node>);

impl Replica for Logged {
    fn access_of(&self, tenant: &TenantId, grant: &GrantId) -> Option<Access> {
        self.0.upgrade()?.reads().origin(tenant, grant).ok().map(portcullis_service::logged_access)
    }

    fn confirmed_time(&self) -> Option<SystemTime> {
        self.0.upgrade()?.confirmed_time()
    }

    fn position(&self) -> Option<(Vec<u64>, Revision)> {
        let node = self.0.upgrade()?;
        let mut members: Vec<u64> = node.group_status().nodes.iter().map(|member| member.id.0).collect();
        members.sort_unstable();
        Some((members, node.visible()))
    }

    fn started_empty(&self) -> bool {
        self.0.upgrade().is_some_and(|node| node.history().started_empty())
    }

    fn take_erasures(&self) -> Vec<Erasure> {
        let Some(node) = self.0.upgrade() else { return Vec::new() };
        let logged = |CompletedErasure { revision, previous, digest }| Erasure {
            revision,
            previous,
            digest,
            time: node.wall().reading,
        };
        node.history().take_completed_erasures().into_iter().map(logged).collect()
    }
}
