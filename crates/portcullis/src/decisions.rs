//! Configures and starts a node's decision log.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use portcullis_decisions::{Access, Log, Options, Policy, Retention, folder};
use portcullis_node::{Config, Node, Origin};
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
    let clock = Arc::downgrade(node);
    let node = Arc::downgrade(node);
    let log = Log::start(
        options,
        Box::new(move |tenant, grant| {
            Some(match node.upgrade()?.reads().origin(tenant, grant).ok()? {
                Origin::Given => Access::Standing,
                Origin::Requested => Access::Elevated,
                Origin::Emergency => Access::Emergency,
            })
        }),
        Box::new(move || clock.upgrade()?.confirmed_time()),
    );
    log.context("cannot start the decision log")
}
