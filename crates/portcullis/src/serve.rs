//! `portcullis serve`: one node.

pub(crate) mod backups;
mod console_url;
mod fatal;
mod folder;
pub(crate) mod join_key;
mod observability;
mod reload;
mod serving_certificate;
pub(crate) mod tls_migration;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use portcullis_bootstrap::address::{self, Addresses};
use portcullis_bootstrap::{Bootstrap, advertise, lineage};
use portcullis_cli::{hardening, output};
use portcullis_client::{Client, Options, TrustBundle, v1};
use portcullis_consensus::{Peer, Timing};
use portcullis_machine::VERSION_MIN;
use portcullis_model::{ClusterId, NodeId};
use portcullis_node::{ClockSync, Config, Dependencies, Node};
use portcullis_pki::NodeCredentials;
use portcullis_pki::tls::Credentials;
use portcullis_server::monitoring::install_recorder;
use portcullis_server::{Detection, GrpcTransport, Listeners, Serving, Webhooks, check_insecure, renew};
use portcullis_settings::{Flags, Settings, memory};
use portcullis_webhook::{Allowed, Range};
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};

use crate::{callers, decisions, failpoints, logging, mutants, node_credentials};

/// Timeout of one join attempt.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before querying a node again that belongs to no cluster yet.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// Time that a stopping leader waits for another node to take over.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a node until it receives a stop signal or fails. Clients are served on the `clients` runtime, and long
/// evaluations run on `long`.
pub(crate) async fn run(flags: Flags, clients: &Handle, long: &Handle) -> anyhow::Result<ExitCode> {
    let settings = Settings::read(flags.clone())?;
    let reloader = reload::Reloader::new(flags, &settings)?;
    logging::start(&settings.log_level.value)?;
    fatal::exit_on_panic();
    let code = Box::pin(serve(settings, reloader, clients, long)).await.unwrap_or_else(|error| {
        logging::print_error(&format!("{error:#}"));
        ExitCode::from(output::FAILED)
    });
    logging::flush();
    Ok(code)
}

async fn serve(
    settings: Settings,
    reloader: reload::Reloader,
    clients: &Handle,
    long: &Handle,
) -> anyhow::Result<ExitCode> {
    let memory = prepare(&settings)?;
    let callers = callers::get(&settings)?;
    let webhooks = webhooks(&settings)?;
    let gateway_users = callers::gateway_users(&settings, &callers)?;
    // This calibrates the CPU clock for up to 0.2 s. A node that had already requested its lease would block writes for
    // that time.
    let metrics = install_recorder().context("cannot start the metrics recorder")?;
    logging::export_dropped_lines();
    let listeners = open_listeners(&settings).await?;
    let bootstrap = start_bootstrap(&settings, &listeners).await?;
    let config = config(&settings, &listeners, bootstrap.as_ref(), &memory)?;
    let recorded = decisions::options(&settings, &config)?;
    let monitoring = observability::start(&settings, &config, clients)?;
    let node_credentials = node_credentials::get(&settings, &config).await?;
    let credentials = node_credentials.clone().map(Credentials::new).transpose()?;
    let transport = muted_transport(config.id, credentials.as_ref());
    let dependencies = dependencies(&transport, long)?;
    // From here on the node may hold a lease, and writes would have to wait for its expiry if a signal killed the
    // process.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let node = Node::start(config.clone(), dependencies).await.context("cannot start the node")?;
    let folder_lost = folder::watch(&config.data_dir)?;
    transport.identify(&node);
    let addresses = Addresses::new(&node, &config, &settings, &transport, bootstrap.as_ref()).await?;
    prepare_join(&node, &config, &settings.join.value, node_credentials.as_ref())?;
    if let Some(credentials) = &credentials {
        start_tls(&node, credentials, &settings, &config, &reloader)?;
    }
    let guard = lineage::Guard::new(&node, &config.data_dir, &settings, bootstrap.as_ref())?;
    let decisions = decisions::start(recorded.clone(), &node)?;
    let serving = Serving {
        authzed_key: settings.authzed_key.value.as_ref().map(|key| key.reveal().to_owned()),
        http_api_hosts: settings.http_api_host.value.clone(),
        has_console: !settings.no_console.value,
        backups: backups::start(&settings, &config.data_dir)?,
        webhooks: webhooks.linking_to(console_url::get(&settings, &config, credentials.is_some()).as_deref()),
        credentials,
        callers,
        gateway_users,
        source_connections: settings.source_connections.value,
        change_retention: settings.change_retention_s.value.map(Duration::from_secs),
        decisions: decisions.clone(),
        decision_logs: recorded.map(decisions::of_shards),
        signals: Detection::new(settings.signals.value.clone()),
        monitoring,
    };
    let running = listeners.serve(&node, Arc::clone(&transport), metrics, clients, &serving)?;
    tracing::info!(node = config.id.0, client = %config.client, peer = %config.peer, "serving");

    let failed = async {
        tokio::select! {
            why = node.failed() => why,
            why = running.failed() => why,
            why = reloader.run(&running, &serving) => why,
            Ok(why) = folder_lost => why,
            why = Box::pin(addresses.maintain()) => why,
            Err(why) = Box::pin(guard.maintain()) => format!("{why:#}"),
            Some(why) = Bootstrap::run(bootstrap.as_ref(), &node, &serving) => why,
        }
    };
    let code = tokio::select! {
        _ = terminate.recv() => ExitCode::SUCCESS,
        _ = interrupt.recv() => ExitCode::SUCCESS,
        why = failed => {
            tracing::error!(%why, "this node cannot continue");
            fatal::exit_after_timeout();
            ExitCode::from(output::FAILED)
        }
        joined = join(&node, &config, &settings, node_credentials.as_ref()) => return Err(joined.expect_err("INVARIANT: a node that has joined waits")),
    };
    tracing::info!("stopping");
    running.announce_stop();
    let replicas = node.process().replicas();
    futures::future::join_all(replicas.iter().map(|replica| replica.admin().drain(DRAIN_TIMEOUT))).await;
    running.stop().await;
    node.stop().await;
    decisions.stop();
    Ok(code)
}

/// Refuses settings, a data folder or a memory limit with which the node cannot run, and completes an interrupted restore.
fn prepare(settings: &Settings) -> anyhow::Result<memory::Plan> {
    confine(settings).and_then(|()| check(settings))?;
    settings.data_dir.value.as_deref().map_or(Ok(()), portcullis_node::Rebuild::recover)?;
    warn_of_unused(settings);
    memory::plan(&settings.memory_budget_mib)
}

/// Starts the workers that maintain the node's certificates.
fn start_tls(
    node: &Arc<Node>,
    credentials: &Credentials,
    settings: &Settings,
    config: &Config,
    reloader: &reload::Reloader,
) -> anyhow::Result<()> {
    let node_credentials = credentials.node_credentials();
    if node_credentials.founding.is_none() {
        node.process().adopt(node_credentials.name.cluster).map_err(|why| anyhow!(why))?;
    }
    if settings.tls_migration_file.value.is_some() {
        portcullis_server::tls_migration::start(node, credentials.clone());
    }
    let names = reloader.start_tls(credentials)?;
    renew::keep(node, credentials.clone(), config.data_dir.clone(), node_credentials::hosts(config), names);
    Ok(())
}

/// Creates the transport, which [`Addresses`] unmutes.
fn muted_transport(id: NodeId, credentials: Option<&Credentials>) -> Arc<GrpcTransport> {
    let transport = match credentials {
        Some(credentials) => GrpcTransport::proving(id, credentials.clone()),
        None => GrpcTransport::new(id),
    };
    transport.set_muted(true);
    transport
}

fn dependencies(transport: &Arc<GrpcTransport>, long: &Handle) -> anyhow::Result<Dependencies> {
    Ok(Dependencies {
        faults: mutants::faults()?,
        points: failpoints::points()?,
        long: Some(long.clone()),
        ..Dependencies::system(Arc::clone(transport) as Arc<_>)
    })
}

/// Protects the node's files and memory from other users of the machine.
fn confine(settings: &Settings) -> anyhow::Result<()> {
    hardening::confine_files();
    hardening::leave_no_dumps()?;
    if settings.tls.value {
        hardening::confine_memory()?;
    }
    hardening::open_many_files()?;
    settings.data_dir.value.as_deref().map_or(Ok(()), hardening::check_folder)
}

/// Warns of settings that have no effect in combination with the others.
fn warn_of_unused(settings: &Settings) {
    let has_tls = settings.tls.value;
    let joins = !settings.join.value.is_empty();
    if settings.join_token_file.value.is_some() && !has_tls {
        tracing::warn!("`join-token-file` has no effect without `tls`");
    }
    if settings.authority_file.value.is_some() && (joins || !has_tls) {
        tracing::warn!(
            "`authority-file` has no effect: only a node with `tls` and without `join` creates an authority"
        );
    }
}

fn webhooks(settings: &Settings) -> anyhow::Result<Webhooks> {
    let ranges: Result<Vec<Range>, _> = settings.webhook_allow.value.iter().map(|range| range.parse()).collect();
    if settings.webhook_attempts.value == 0 {
        bail!("webhook-attempts: `0` is not allowed, because every event gets a delivery attempt: use at least 1");
    }
    let proxy = settings.webhook_proxy.value.as_ref().map(|url| url.reveal().parse::<portcullis_webhook::Proxy>());
    let proxy = proxy.transpose().context("webhook-proxy")?;
    Ok(Webhooks::new(Allowed::new(ranges.context("webhook-allow")?), proxy, settings.webhook_attempts.value))
}

async fn open_listeners(settings: &Settings) -> anyhow::Result<Listeners> {
    Ok(Listeners::open(settings.listen.value, settings.peer_listen.value, settings.http_listen.value).await?)
}

/// Refuses invalid values and combinations of settings. `config` calls it too, so it opens no socket and no data folder.
pub(crate) fn check(settings: &Settings) -> anyhow::Result<()> {
    if settings.node_id.value == Some(0) {
        bail!("`0` is not a node id: use one above 0");
    }
    if let Some(max) = settings.active_version_max.value.filter(|max| *max < VERSION_MIN) {
        bail!(
            "active-version-max: this release does not serve at version {max}: use at least {VERSION_MIN}, or remove the setting; \
             before a rolling upgrade, do the same on the running nodes"
        );
    }
    if settings.change_retention_s.value == Some(0) {
        bail!("change-retention-s: `0` is not allowed: use at least 1, or omit the setting to keep all change records");
    }
    if settings.change_retention_s.value.is_some() && !settings.archive_changes.value {
        bail!(
            "change-retention-s: only archived change records are pruned: also set `archive-changes` and `backup-to`"
        );
    }
    if settings.history_retention_s.value == 0 {
        bail!(
            "history-retention-s: `0` is not allowed, because a revision must stay readable briefly after it \
             is returned: use at least 1"
        );
    }
    if settings.watcher_patience_s.value == 0 {
        bail!("watcher-patience-s: `0` is not allowed, because no watcher reads a change instantly: use at least 1");
    }
    if !settings.tls.value && !settings.tls_name.value.is_empty() {
        bail!("tls-name: the node has no certificate without TLS: add `--tls`, or remove the name");
    }
    if !settings.tls.value && settings.tls_migration_file.value.is_some() {
        bail!("tls-migration-file: the node would not use TLS: add `--tls`, or remove the setting");
    }
    if settings.without_root.value && settings.join.value.is_empty() {
        bail!(
            "without-root: only a node that joins a cluster can stay outside its root shard: add `--join`, or remove the setting"
        );
    }
    advertise::hosts(settings)?;
    address::hints(settings)?;
    portcullis_bootstrap::check(settings)?;
    lineage::chosen(settings)?;
    serving_certificate::read(settings)?;
    logging::check_level(&settings.log_level.value)?;
    webhooks(settings)?;
    backups::get(settings)?;
    decisions::policy(settings)?;
    observability::check(settings)?;
    let insecure = settings.insecure.value;
    let lacks = (!settings.tls.value).then_some("has neither TLS nor authentication");
    check_insecure("client", settings.listen.value, lacks, insecure)?;
    check_insecure("peer", settings.peer_listen.value, lacks, insecure)?;
    check_insecure("http", settings.http_listen.value, lacks, insecure)?;
    Ok(())
}

/// Waits until the data folder belongs to a cluster. Returns `None` without `bootstrap-expect`.
async fn start_bootstrap(settings: &Settings, listeners: &Listeners) -> anyhow::Result<Option<Bootstrap>> {
    let Some(expected) = settings.bootstrap_expect.value else { return Ok(None) };
    // The first process of a container ignores signals that it does not handle.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        started = Box::pin(Bootstrap::start(settings, listeners, expected)) => return started.map(Some),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    logging::flush();
    std::process::exit(0)
}

fn config(
    settings: &Settings,
    listeners: &Listeners,
    bootstrap: Option<&Bootstrap>,
    memory: &memory::Plan,
) -> anyhow::Result<Config> {
    let id = settings.node_id.value.map(NodeId).or(bootstrap.map(|bootstrap| bootstrap.id));
    let id = id.ok_or_else(|| anyhow!("there is no node id: set one with `--node-id N`"))?;
    let Peer { peer, client, region } = match bootstrap {
        Some(bootstrap) => bootstrap.advertised.clone(),
        None => advertise::own(settings, listeners, None)?,
    };
    Ok(Config {
        id,
        data_dir: settings.require_data_dir()?,
        region,
        peer,
        client,
        max_clock_error_ms: settings.max_clock_error_ms.value,
        clock_sync: match settings.clock_sync.value {
            portcullis_settings::ClockSync::Ignore => ClockSync::Ignore,
            portcullis_settings::ClockSync::Warn => ClockSync::Warn,
            portcullis_settings::ClockSync::Require => ClockSync::Require,
        },
        history_retention: Duration::from_secs(settings.history_retention_s.value),
        is_history_retention_set: !settings.history_retention_s.is_default(),
        active_version_max: settings.active_version_max.value,
        disk_reserve_bytes: settings.disk_reserve_mib.value.saturating_mul(memory::MIB),
        memory_budget_bytes: memory.budget_bytes,
        watchers_max: settings.watchers_max.value,
        watcher_patience: Duration::from_secs(settings.watcher_patience_s.value),
        timing: if settings.wide_area.value { Timing::WAN } else { Timing::LAN },
        snapshot_every: settings.snapshot_every.value.max(1),
        log_retention: Duration::from_secs(settings.log_retention_s.value),
        databases: memory.databases.clone(),
    })
}

/// Refuses `--join` on a folder that was set up for a new cluster, and keeps a joining node from creating one.
fn prepare_join(
    node: &Node,
    config: &Config,
    endpoints: &[String],
    node_credentials: Option<&NodeCredentials>,
) -> anyhow::Result<()> {
    if node.cluster().is_some() {
        return join_key::delete(&config.data_dir);
    }
    if endpoints.is_empty() {
        return Ok(());
    }
    if node_credentials.is_some_and(|node_credentials| node_credentials.founding.is_some()) {
        bail!(
            "cannot join {}: this node was first started without `--join`, and created the certificate authority of a new \
             cluster; that cluster was never initialised, so empty the data folder `{}` and start again",
            endpoints.join(","),
            config.data_dir.display()
        );
    }
    node.admin().expect_join();
    Ok(())
}

/// Retries the join request until the cluster admits this node. Returns only on error.
async fn join(
    node: &Arc<Node>,
    config: &Config,
    settings: &Settings,
    node_credentials: Option<&NodeCredentials>,
) -> anyhow::Result<()> {
    let endpoints = &settings.join.value;
    if endpoints.is_empty() {
        return std::future::pending().await;
    }
    let trust = node_credentials.map(|node_credentials| TrustBundle::Authorities(node_credentials.authorities_pem()));
    let client = Client::new(Options { timeout: JOIN_TIMEOUT, trust, ..Options::new(endpoints.iter().cloned()) })?;
    if let Some(node_credentials) = node_credentials {
        // With TLS a status query needs a caller's credential, so only the addresses can be compared.
        let members = node.admin().members().await;
        if !members.is_empty() && !members.values().any(|member| endpoints.contains(&member.client)) {
            tracing::warn!(
                cluster = %node_credentials.name.cluster,
                join = endpoints.join(","),
                "`join` has no effect and names no known member: this data folder already belongs to a cluster"
            );
        }
        return std::future::pending().await;
    }
    if let Some(own) = node.cluster() {
        return check_cluster(&client, own, config, endpoints).await;
    }
    let request = v1::JoinRequest {
        id: config.id.0,
        peer: config.peer.clone(),
        client: config.client.clone(),
        region: config.region.as_ref().map_or_default(ToString::to_string),
        command_version: node.command_version(),
        idempotency_key: join_key::load_or_create(node, &config.data_dir)?,
        ..v1::JoinRequest::default()
    };
    loop {
        match request_join(&client, settings, request.clone()).await {
            Ok(answer) => {
                let cluster: ClusterId = answer.cluster_id.parse().context("the cluster's answer")?;
                node.process().adopt(cluster).map_err(|why| anyhow!(why))?;
                join_key::delete(&config.data_dir)?;
                tracing::info!(%cluster, "joined");
                return std::future::pending().await;
            }
            Err(error) if error.kind() == portcullis_client::Kind::Unavailable => {
                tracing::warn!(%error, "cannot join the cluster yet");
            }
            Err(error) => return Err(error).context("the cluster refused to admit this node"),
        }
    }
}

pub(crate) async fn request_join(
    client: &Client,
    settings: &Settings,
    request: v1::JoinRequest,
) -> Result<v1::JoinResponse, portcullis_client::Error> {
    if settings.without_root.value { client.join_without_root(request).await } else { client.join(request).await }
}

/// Verifies, as soon as one of its nodes responds, that the cluster to join is the one that owns the data folder.
/// Returns only on error.
async fn check_cluster(client: &Client, own: ClusterId, config: &Config, endpoints: &[String]) -> anyhow::Result<()> {
    let theirs = loop {
        match client.status(v1::StatusRequest {}).await {
            Ok(status) if !status.cluster_id.is_empty() => break status.cluster_id,
            // Nodes that are down or uninitialised prove nothing, so this node keeps running and retries.
            _ => tokio::time::sleep(ASK_AGAIN).await,
        }
    };
    if theirs == own.to_string() {
        return std::future::pending().await;
    }
    bail!(
        "the data folder `{}` belongs to cluster {own}, and {} to cluster {theirs}: use this node's data \
         folder from that cluster, or an empty folder and an unused id",
        config.data_dir.display(),
        endpoints.join(","),
    )
}
