//! Node settings. The order of precedence is flag, environment, file, default.
//!
//! This crate is internal to Portcullis and has no stable API.

pub mod memory;
pub mod otel;
pub mod secret;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context, anyhow, bail};
use clap::{Args, ValueEnum};
use portcullis_detection::Rules;
use portcullis_model::{Region, limit};
use serde::{Deserialize, Serialize};

use crate::secret::Secret;

/// Entries between snapshots: a few minutes of writes at a high rate, and a few hundred megabytes of log.
const SNAPSHOT_EVERY: u64 = 100_000;
const LOG_RETENTION_S: u64 = 600;

/// Enough for many hours of revocations after grants are refused.
const DISK_RESERVE_MIB: u64 = 512;
/// About ten million grants with short ids.
const MEMORY_BUDGET_MIB: u64 = 4_096;
/// The decisions that are most likely to be audited.
const DECISION_LOG: &str = "elevated";
/// Long enough to cover a monthly review.
const DECISION_LOG_DAYS: u64 = 35;
/// About fifty million decisions, compressed.
const DECISION_LOG_MIB: u64 = 1_024;
/// Daily backups for a week.
const BACKUP_EVERY_S: u64 = 24 * 60 * 60;
const BACKUP_KEEP: NonZeroUsize = NonZeroUsize::new(7).unwrap();

/// Longer than a restart or a short partition.
const REPLACE_AFTER_S: u64 = 60;

/// Declares each setting once: `name(clap attributes): given type => resolved type = resolver;`. The resolver turns the value from
/// the flag, the environment or the file, if there is one, into the effective value.
macro_rules! settings {
    ($($(#[$doc:meta])* $name:ident($($arg:tt)*): $given:ty => $value:ty = $resolve:expr;)+) => {
        /// The settings of `serve`, as given by flags or by a configuration file.
        #[derive(Args, Clone, Debug, Default, Deserialize)]
        #[serde(deny_unknown_fields, rename_all = "kebab-case")]
        pub struct Flags {
            $(
                $(#[$doc])*
                #[arg(long, $($arg)*)]
                $name: Option<$given>,
            )+
            /// Configuration file (TOML).
            #[arg(long, value_name = "FILE")]
            #[serde(skip)]
            config: Option<PathBuf>,
        }

        /// The effective settings.
        #[derive(Clone, Debug, Serialize)]
        #[serde(rename_all = "kebab-case")]
        pub struct Settings {
            $($(#[$doc])* pub $name: Setting<$value>,)+
        }

        impl Settings {
            /// The names of the settings, in the order of their declaration.
            pub const FIELDS: &[&str] = &[$(stringify!($name)),+];

            fn resolve(flags: Flags, file: Flags) -> anyhow::Result<Self> {
                Ok(Self { $($name: resolve(stringify!($name), flags.$name, file.$name, $resolve)?,)+ })
            }
        }
    };
}

settings! {
    /// Id of this node: greater than 0, and never used before in this cluster.
    node_id(value_name = "N"): u64 => Option<u64> = Ok;
    /// Folder for all of this node's data.
    data_dir(value_name = "DIR"): PathBuf => Option<PathBuf> = Ok;
    /// Region of this node.
    region(value_name = "REGION"): String => Option<Region> = region;
    /// Listen address for clients.
    listen(value_name = "ADDRESS"): String => SocketAddr = address("127.0.0.1:8620");
    /// Listen address for other nodes.
    peer_listen(value_name = "ADDRESS"): String => SocketAddr = address("127.0.0.1:8621");
    /// Listen address for the HTTP APIs, health checks and metrics.
    http_listen(value_name = "ADDRESS"): String => SocketAddr = address("127.0.0.1:8622");
    /// Host name under which the HTTP APIs are served, besides `localhost` and IP addresses. Repeatable. By default, a node that
    /// authenticates callers accepts any name, and any other node serves these APIs only if it listens on loopback.
    http_api_host(value_name = "NAME"): Vec<String> => Vec<String> = host_names;
    /// Serve no web console. The HTTP APIs, health checks and metrics stay.
    no_console(num_args = 0, default_missing_value = "true"): bool => bool = or(false);
    /// Address at which users open the console, such as `https://portcullis.example.com`, for the links in webhook events. It
    /// may have the path under which a proxy serves the console. By default, the leader's own HTTP listener.
    console_url(value_name = "URL"): String => Option<String> = console_url;
    /// Host at which other machines reach this node, if different from the listen addresses. In `HOST:PORT`, the port is
    /// the one for clients.
    advertise(value_name = "HOST"): String => Option<String> = Ok;
    /// Address at which clients reach this node; overrides `advertise`.
    advertise_client(value_name = "HOST[:PORT]"): String => Option<String> = Ok;
    /// Address at which other nodes reach this node; overrides `advertise`.
    advertise_peer(value_name = "HOST[:PORT]"): String => Option<String> = Ok;
    /// New peer addresses of other members, for a start after all nodes have moved.
    peer_hints(value_name = "ID=HOST:PORT,...", value_delimiter = ','): Vec<String> => Vec<String> = list;
    /// Confirm that no other copy of this data folder will run. The node may then move on copied files, or while another
    /// voter is down.
    confirm_move(num_args = 0, default_missing_value = "true"): bool => bool = or(false);
    /// Number of voters of a secured cluster that forms itself and assigns the node ids. Use the same value on all nodes.
    bootstrap_expect(value_name = "COUNT"): u32 => Option<u32> = Ok;
    /// Names or addresses of all nodes of a cluster that forms itself, including this one. A name may have several addresses.
    bootstrap_peers(value_name = "HOST[:PORT],...", value_delimiter = ','): Vec<String> => Vec<String> = list;
    /// Listen address for nodes that form or join the cluster; by default port 8623 at the IP address of `peer-listen`.
    bootstrap_listen(value_name = "ADDRESS"): String => Option<String> = Ok;
    /// File containing the secret that admits a node to a cluster that forms itself: at least 32 random characters.
    bootstrap_secret_file(value_name = "FILE"): PathBuf => Option<PathBuf> = Ok;
    /// First administrator of a cluster that forms itself; `user:root` by default.
    bootstrap_admin(value_name = "SUBJECT"): String => Option<String> = Ok;
    /// File containing the first administrator's API key, from `cluster bootstrap-files`.
    bootstrap_admin_key_file(value_name = "FILE"): PathBuf => Option<PathBuf> = Ok;
    /// Never create a cluster, even if all nodes are empty.
    bootstrap_join_only(num_args = 0, default_missing_value = "true"): bool => bool = or(false);
    /// Time that a voter must be silent before this node replaces it, in seconds. One at the same address is replaced at once.
    bootstrap_replace_after_s(value_name = "SECONDS"): u64 => u64 = or(REPLACE_AFTER_S);
    /// Id of the restored cluster that is to serve although its peers run another one, whose nodes then stop serving.
    keep_cluster(value_name = "CLUSTER_ID"): String => Option<String> = Ok;
    /// Client addresses of the cluster to join.
    join(value_name = "ADDRESS,...", value_delimiter = ','): Vec<String> => Vec<String> = list;
    /// Join without becoming a member of the root shard. The node then stores only the shards that it is added to.
    without_root(num_args = 0, default_missing_value = "true"): bool => bool = or(false);
    /// Allow unauthenticated access on non-loopback addresses: callers' claimed identities are trusted and, without
    /// `--tls`, so are those of nodes.
    insecure(num_args = 0, default_missing_value = "true"): bool => bool = or(false);
    /// TLS on all connections, with authentication of nodes and callers. Must be the same on all nodes. An existing
    /// cluster also needs `tls-migration-file`.
    tls(num_args = 0, default_missing_value = "true"): bool => bool = or(false);
    /// Additional DNS names and IP addresses for this node's certificate, such as those of a load balancer.
    tls_name(value_name = "NAME,...", value_delimiter = ',', visible_alias = "tls-san"): Vec<String> => Vec<String> = host_names;
    /// Certificate chain (PEM) to present to clients instead of the node's certificate; reloaded when it changes.
    tls_cert_file(value_name = "FILE"): PathBuf => Option<PathBuf> = Ok;
    /// Private key (PEM) of `tls-cert-file`.
    tls_key_file(value_name = "FILE"): PathBuf => Option<PathBuf> = Ok;
    /// File from `cluster prepare-tls`, with which a member of a cluster without TLS begins to use it.
    tls_migration_file(value_name = "FILE"): PathBuf => Option<PathBuf> = Ok;
    /// CA certificate and PKCS#8 private key (PEM) for the first node of a new cluster; generated by default.
    authority_file(value_name = "FILE"): PathBuf => Option<PathBuf> = Ok;
    /// TOML file listing the trusted issuers of caller tokens and certificates, accepted in addition to API keys.
    callers_file(value_name = "FILE"): PathBuf => Option<PathBuf> = Ok;
    /// TOML file, in the format of `callers-file`, for the users whose requests gateways forward. Their credentials do not
    /// authenticate to the API. By default, `callers-file` applies to them.
    gateway_users_file(value_name = "FILE"): PathBuf => Option<PathBuf> = Ok;
    /// File containing the join token that admits this node to a TLS cluster.
    join_token_file(value_name = "FILE"): PathBuf => Option<PathBuf> = Ok;
    /// Timing for a multi-region cluster: heartbeats every 250 ms, and an election timeout of 1 to 1.5 s. Use the same
    /// value on all nodes.
    wide_area(num_args = 0, default_missing_value = "true"): bool => bool = or(false);
    /// Maximum error of this machine's wall clock, in milliseconds.
    max_clock_error_ms(value_name = "MS"): u64 => u64 = or(limit::CLOCK_ERROR_MS);
    /// Action when the system reports that its clock is unsynchronised or may exceed `max-clock-error-ms`: ignore, warn
    /// (raise an alarm) or require (also report not ready).
    clock_sync(value_name = "WHAT"): ClockSync => ClockSync = or(ClockSync::Warn);
    /// Retention period for historical reads, in seconds. The leader's value applies, so use the same on all nodes. The
    /// cluster remembers it: without the setting, the last value applies.
    history_retention_s(value_name = "SECONDS"): u64 => u64 = or(limit::HISTORY_RETENTION_S);
    /// Age in seconds after which archived change records are pruned; by default they are kept. Needs `archive-changes`. The
    /// leader's value applies, so use the same on all nodes.
    change_retention_s(value_name = "SECONDS"): u64 => Option<u64> = Ok;
    /// Highest cluster version that this node activates as leader, which keeps a rollback to the previous release
    /// possible. It is at least that release's version. Use the same value on all nodes.
    active_version_max(value_name = "VERSION"): u32 => Option<u32> = Ok;
    /// Number of log entries between snapshots, which is also the number retained before the latest snapshot. Each is at
    /// most 256 MiB.
    snapshot_every(value_name = "ENTRIES"): u64 => u64 = or(SNAPSHOT_EVERY);
    /// How long the leader keeps the log for a member that is down, in seconds, so that it needs no snapshot.
    log_retention_s(value_name = "SECONDS"): u64 => u64 = or(LOG_RETENTION_S);
    /// Disk space reserved for revocations, in MiB.
    disk_reserve_mib(value_name = "MIB"): u64 => u64 = or(DISK_RESERVE_MIB);
    /// Memory for the data that checks read, in MiB. Tenants that do not fit are read from disk. Under a cgroup memory
    /// limit, `serve` lowers the default to at most half of that limit.
    memory_budget_mib(value_name = "MIB"): u64 => u64 = or(MEMORY_BUDGET_MIB);
    /// Maximum client connections per source address or IPv6 /64 network.
    source_connections(value_name = "COUNT"): NonZeroUsize => NonZeroUsize = or(limit::SOURCE_CONNECTIONS);
    /// Maximum concurrent watchers on this node.
    watchers_max(value_name = "COUNT"): usize => usize = or(limit::WATCHERS_MAX);
    /// Time that a watcher may leave a change unread before it is disconnected, in seconds.
    watcher_patience_s(value_name = "SECONDS"): u64 => u64 = or(limit::WATCHER_PATIENCE_S);
    /// Network that webhooks may be delivered to, even without TLS and even if it is local, link-local or otherwise
    /// forbidden; repeatable. Use the same value on all nodes.
    webhook_allow(value_name = "CIDR"): Vec<String> => Vec<String> = list;
    /// HTTP proxy for webhook deliveries, as `http://HOST:PORT` with an optional `USER:PASSWORD@`. It must allow
    /// `CONNECT` to IP addresses.
    webhook_proxy(value_name = "URL"): Secret => Option<Secret> = Ok;
    /// Maximum delivery attempts per webhook event. The leader's value applies.
    webhook_attempts(value_name = "COUNT"): u32 => u32 = or(limit::WEBHOOK_ATTEMPTS);
    /// Decisions that this node logs: `off`, `elevated` (those based on requested access, and denials by locks), or
    /// additional rules of the form `PERMISSION[:ANSWER][=SHARE],…`, such as `*:deny,document#view=0.01`.
    decision_log(value_name = "RULES"): String => String = or(DECISION_LOG.to_owned());
    /// Retention period of the decision log, in days.
    decision_log_days(value_name = "DAYS"): u64 => u64 = or(DECISION_LOG_DAYS);
    /// Maximum size of the decision log, in MiB; at least 32.
    decision_log_mib(value_name = "MIB"): u64 => u64 = or(DECISION_LOG_MIB);
    /// Detection rules for alerts, such as `denial-burst=100/1m,mass-revocation=off`; omitted rules keep their
    /// defaults, and `off` disables all. Use the same value on all nodes.
    signals(value_name = "RULES"): String => Rules = rules;
    /// Folder or `s3://BUCKET/PREFIX` to which the leader writes scheduled backups. Use the same value on all nodes.
    backup_to(value_name = "FOLDER|s3://…"): String => Option<String> = Ok;
    /// Locations for the backups of single shards, in place of `shards/NAME` under `backup-to`. A shard that is restricted to
    /// regions needs one. Use the same value on all nodes of that shard.
    shard_backup_to(value_name = "NAME=LOCATION,...", value_delimiter = ','): Vec<String> => Vec<String> = list;
    /// Time between scheduled backups, in seconds.
    backup_every_s(value_name = "SECONDS"): u64 => u64 = or(BACKUP_EVERY_S);
    /// Number of scheduled backups that are kept.
    backup_keep(value_name = "COUNT"): NonZeroUsize => NonZeroUsize = or(BACKUP_KEEP);
    /// Copy every change to `backup-to` within seconds, so that a restore includes the changes after the backup. Use
    /// the same value on all nodes.
    archive_changes(num_args = 0, default_missing_value = "true"): bool => bool = or(false);
    /// Public age keys for which backups are encrypted. Required for scheduled backups with `--tls`.
    backup_recipient(value_name = "age1…,...", value_delimiter = ','): Vec<String> => Vec<String> = recipients;
    /// Bearer token required from `authzed.api.v1` callers; by default any token is accepted. Prefer the environment
    /// variable, which other users of the machine cannot see.
    authzed_key(value_name = "KEY"): Secret => Option<Secret> = Ok;
    /// File containing a bearer token that may read `/metrics` and `/status`, without tenant data, even while the cluster has
    /// no majority. Create it with `openssl rand -hex 32`.
    monitoring_token_file(value_name = "FILE"): PathBuf => Option<PathBuf> = Ok;
    /// OpenTelemetry collector that receives traces over OTLP/gRPC, as `http://HOST:PORT`. Without it or
    /// `OTEL_EXPORTER_OTLP_ENDPOINT`, nothing is traced.
    otlp_endpoint(value_name = "URL"): String => Option<String> = Ok;
    /// Share of the calls without a `traceparent` header that are traced, from 0 to 1; 0.01 if unset.
    trace_sample_ratio(value_name = "RATIO"): f64 => Option<f64> = Ok;
    /// Log level: error, warn, info, debug or trace.
    log_level(value_name = "LEVEL"): String => String = or("info".to_owned());
}

/// The action when the system reports an unsynchronised clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum ClockSync {
    /// Do nothing.
    Ignore,
    /// Raise an alarm.
    Warn,
    /// Raise an alarm and report not ready.
    Require,
}

impl FromStr for ClockSync {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        ValueEnum::from_str(text, false).map_err(anyhow::Error::msg)
    }
}

/// A setting's value and source.
#[derive(Clone, Debug, Serialize)]
pub struct Setting<T> {
    /// The value from the source with the highest precedence.
    pub value: T,
    source: &'static str,
}

impl<T> Setting<T> {
    /// Returns whether no flag, variable or file gave the value.
    pub fn is_default(&self) -> bool {
        self.source == "default"
    }
}

impl Flags {
    pub fn config_file(&self) -> Option<PathBuf> {
        self.config.clone().or_else(|| std::env::var_os("PORTCULLIS_CONFIG").map(PathBuf::from))
    }
}

impl Settings {
    /// Reads the effective settings.
    pub fn read(flags: Flags) -> anyhow::Result<Self> {
        let file = flags.config_file().as_deref().map(read_file).transpose()?.unwrap_or_default();
        Self::resolve(flags, file)
    }

    /// Returns the data folder, or an error that says how to set it.
    pub fn require_data_dir(&self) -> anyhow::Result<PathBuf> {
        self.data_dir.value.clone().ok_or_else(|| anyhow!("there is no data folder: set one with `--data-dir DIR`"))
    }
}

/// Returns the address at which this machine reaches one of its own listeners.
pub fn reachable(listener: SocketAddr) -> SocketAddr {
    match listener.ip() {
        // Where IPv6 is disabled, `::1` does not exist, and a listener on `[::]` accepts IPv4.
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) if std::net::TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok() => {
            (Ipv6Addr::LOCALHOST, listener.port()).into()
        }
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) | IpAddr::V6(Ipv6Addr::UNSPECIFIED) => {
            (Ipv4Addr::LOCALHOST, listener.port()).into()
        }
        IpAddr::V4(_) | IpAddr::V6(_) => listener,
    }
}

/// Returns the variable or the file that gives a setting to a node which inherits this process's environment.
pub fn inherited_source(name: &str) -> Option<String> {
    let variable = format!("PORTCULLIS_{}", name.replace('-', "_").to_uppercase());
    if std::env::var_os(&variable).is_some() {
        return Some(variable);
    }
    // The node itself reports a file that it cannot read.
    let path = Flags::default().config_file()?;
    let file: toml::Table =
        toml::from_str(&portcullis_input::read(&path, portcullis_input::SMALL_BYTES_MAX).ok()?).ok()?;
    file.contains_key(name).then(|| format!("`{}`", path.display()))
}

fn read_file(path: &Path) -> anyhow::Result<Flags> {
    let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX)
        .with_context(|| format!("cannot read `{}`", path.display()))?;
    portcullis_input::toml(&text).with_context(|| format!("`{}` is not a valid configuration", path.display()))
}

/// A value that can be read from an environment variable.
trait FromVariable: Sized {
    /// Ends the error about an invalid value.
    const REMEDY: &str = "";

    fn from_variable(text: &str) -> Option<Self>;
}

macro_rules! from_variable_by_parsing {
    ($($type:ty),+) => {$(
        impl FromVariable for $type {
            fn from_variable(text: &str) -> Option<Self> {
                text.parse().ok()
            }
        }
    )+};
}

impl FromVariable for bool {
    const REMEDY: &str = ": give `true` or `false`";

    fn from_variable(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}

from_variable_by_parsing!(f64, u32, u64, usize, NonZeroUsize, String, PathBuf, ClockSync, Secret);

impl FromVariable for Vec<String> {
    fn from_variable(text: &str) -> Option<Self> {
        Some(vec![text.to_owned()])
    }
}

fn resolve<G: FromVariable, V>(
    field: &str,
    flag: Option<G>,
    file: Option<G>,
    resolver: impl FnOnce(Option<G>) -> anyhow::Result<V>,
) -> anyhow::Result<Setting<V>> {
    let name = field.replace('_', "-");
    let variable = format!("PORTCULLIS_{}", field.to_uppercase());
    let (given, source) = match (flag, std::env::var(&variable), file) {
        (Some(flag), _, _) => (Some(flag), "flag"),
        (None, Ok(text), _) => {
            let value = G::from_variable(&text)
                .ok_or_else(|| anyhow!("{variable}: `{text}` is not a valid {name}{}", G::REMEDY))?;
            (Some(value), "environment")
        }
        (None, Err(_), Some(file)) => (Some(file), "file"),
        (None, Err(_), None) => (None, "default"),
    };
    Ok(Setting { value: resolver(given).context(name)?, source })
}

fn or<T>(default: T) -> impl FnOnce(Option<T>) -> anyhow::Result<T> {
    |given| Ok(given.unwrap_or(default))
}

fn address(default: &'static str) -> impl FnOnce(Option<String>) -> anyhow::Result<SocketAddr> {
    move |given| {
        let text = given.as_deref().unwrap_or(default);
        text.parse().with_context(|| format!("`{text}` is not an address: use one such as `127.0.0.1:8620`"))
    }
}

/// Each element may itself be a comma-separated list.
#[expect(clippy::unnecessary_wraps, reason = "every resolver has this signature")]
fn list(given: Option<Vec<String>>) -> anyhow::Result<Vec<String>> {
    let joined = given.unwrap_or_default().join(",");
    Ok(joined.split(',').filter(|part| !part.is_empty()).map(str::to_owned).collect())
}

fn host_names(given: Option<Vec<String>>) -> anyhow::Result<Vec<String>> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let names = list(given)?;
    let is_name = |name: &str| {
        name.parse::<std::net::IpAddr>().is_ok() || name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label)
    };
    match names.iter().find(|name| !is_name(name)) {
        Some(name) => Err(anyhow!(
            "`{name}` is not a DNS name or an IP address: give one such as `portcullis.example.com`, without a port"
        )),
        None => Ok(names),
    }
}

/// Refuses a secret key before `config` can print it.
fn recipients(given: Option<Vec<String>>) -> anyhow::Result<Vec<String>> {
    let recipients = list(given)?;
    portcullis_backup::Recipients::parse(&recipients)?;
    Ok(recipients)
}

fn region(given: Option<String>) -> anyhow::Result<Option<Region>> {
    Ok(given.map(|name| Region::new(&name)).transpose()?)
}

fn rules(given: Option<String>) -> anyhow::Result<Rules> {
    Ok(given.map_or_else(|| Ok(Rules::default()), |text| text.parse())?)
}

/// Parses the setting into an origin and a path prefix. The console's own address, which ends in `/ui/`, is accepted too.
fn console_url(given: Option<String>) -> anyhow::Result<Option<String>> {
    let Some(given) = given else { return Ok(None) };
    let (scheme, rest) = given.split_once("://").unwrap_or_default();
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let is_host =
        !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    let path = format!("/{path}");
    let path = path.strip_suffix('/').unwrap_or(&path);
    let prefix = path.strip_suffix("/ui").unwrap_or(path);
    if !matches!(scheme, "http" | "https") || !is_host || !portcullis_model::is_path_prefix(prefix) {
        bail!(
            "`{given}` is not the address of a console: give `https://HOST`, `https://HOST:PORT` or `https://HOST/PATH`"
        );
    }
    Ok(Some(format!("{scheme}://{host}{prefix}")))
}
