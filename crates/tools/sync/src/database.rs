//! Connections to the application's database.
//!
//! A pooler may give each transaction to another session. So each message is one transaction with its own settings, and no
//! statement is prepared.

use std::fmt::Display;
use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
pub(crate) use portcullis_broker::postgres_literal as literal;
use portcullis_broker::{Identity, SecretFile, postgres_tls};
use portcullis_http_client::is_loopback;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_postgres::config::{Host, LoadBalanceHosts, SslMode};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

const DEFAULT_PORT: u16 = 5432;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const MESSAGE_TIMEOUT: Duration = Duration::from_mins(2);
/// Without `row_security`, a policy fails the statement. It would otherwise hide rows, and a hidden ban would count as deleted.
const SETTINGS: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL search_path = pg_catalog, pg_temp; \
    SET LOCAL jit = off; SET LOCAL row_security = off;";

/// The address of a database, and the credentials for it.
pub struct Database {
    /// One for each host.
    configs: Vec<Config>,
    /// The host that is tried first. It is the last one that answered, because waiting for a silent host would cost the lease.
    preferred: AtomicUsize,
    password: Option<SecretFile>,
    tls: MakeRustlsConnect,
}

pub(crate) struct Connection {
    client: Client,
    pub(crate) timeout: Duration,
    /// Closes the socket when it is dropped.
    _task: JoinSet<()>,
}

impl Database {
    /// Checks the settings. The password is the file's, or else the URL's, or else `default_password`.
    pub fn new(
        url: &str,
        password_file: Option<&Path>,
        default_password: Option<String>,
        ca_file: Option<&Path>,
    ) -> anyhow::Result<Self> {
        // Any holder of a public certificate could pose as the database, so only a given authority may vouch without the host.
        let is_verify_ca = url.rsplit_once("sslmode=").is_some_and(|(_, mode)| mode.starts_with("verify-ca"));
        let identity = if is_verify_ca && ca_file.is_some() { Identity::AnyHost } else { Identity::Host };
        // The parser lacks these modes, and the certificate is always verified.
        let url = url.replace("sslmode=verify-full", "sslmode=require").replace("sslmode=verify-ca", "sslmode=require");
        // The parser's error may quote a part of the password.
        let mut config = url.parse::<Config>().ok().filter(|config| !config.get_hosts().is_empty()).context(
            "`--database` is not valid: give `postgresql://USER@HOST:PORT/DATABASE`, without an ORM's additions such as `+psycopg` \
             or `?schema=`, and with `--database-ca-file` in place of `sslrootcert`",
        )?;
        let is_local = config.get_hostaddrs().iter().all(std::net::IpAddr::is_loopback)
            && config.get_hosts().iter().all(|host| match host {
                Host::Tcp(name) => is_loopback(name),
                Host::Unix(_) => true,
            });
        let uses_tls = match config.get_ssl_mode() {
            SslMode::Disable => false,
            SslMode::Prefer => !is_local || ca_file.is_some(),
            _ => true,
        };
        ensure!(uses_tls || ca_file.is_none(), "`--database-ca-file` is not used with `sslmode=disable`: remove one");
        config.ssl_mode(if uses_tls { SslMode::Require } else { SslMode::Disable });
        if config.get_application_name().is_none() {
            config.application_name("portcullis sync");
        }
        if let Some(password) = default_password.filter(|_| config.get_password().is_none()) {
            config.password(password);
        }
        let password = password_file.map(|path| SecretFile::new("--database-password-file", path)).transpose()?;
        let tls = MakeRustlsConnect::new(postgres_tls(uses_tls, ca_file, identity)?);
        let configs = for_each_host(&config)?;
        let is_random = config.get_load_balance_hosts() == LoadBalanceHosts::Random;
        let first = if is_random { usize::from(RandomState::new().hash_one(()).to_le_bytes()[0]) } else { 0 };
        Ok(Self { configs, preferred: first.into(), password, tls })
    }

    /// Tries each host in turn. As in libpq, `connect_timeout` covers the whole start-up with one host.
    pub(crate) async fn connect(&self) -> anyhow::Result<Connection> {
        let first = self.preferred.load(Relaxed);
        let mut failures = Vec::new();
        for at in (0..self.configs.len()).map(|tried| (first + tried) % self.configs.len()) {
            let mut config = self.configs[at].clone();
            if let Some(password) = &self.password {
                config.password(password.read()?);
            }
            let patience = config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
            let address = address(&config);
            match timeout(patience, Box::pin(config.connect(self.tls.clone()))).await {
                Ok(Ok((client, connection))) => {
                    self.preferred.store(at, Relaxed);
                    let mut task = JoinSet::new();
                    // The client's calls report a failure of the connection.
                    task.spawn(async move { drop(connection.await) });
                    return Ok(Connection { client, timeout: MESSAGE_TIMEOUT, _task: task });
                }
                Ok(Err(error)) => {
                    failures.push(format!("cannot connect to the database at `{address}`: {:#}", anyhow!(error)));
                }
                Err(_) => failures.push(format!("the database at `{address}` does not answer")),
            }
        }
        Err(anyhow!(failures.join("; ")))
    }
}

/// Returns a configuration for each host. A [`Config`] cannot drop a host, so every other setting is copied.
fn for_each_host(all: &Config) -> anyhow::Result<Vec<Config>> {
    let (hosts, addresses, ports) = (all.get_hosts(), all.get_hostaddrs(), all.get_ports());
    ensure!(
        (ports.len() <= 1 || ports.len() == hosts.len()) && [0, hosts.len()].contains(&addresses.len()),
        "`--database` has {} hosts: give one port or one for each, and a `hostaddr` for each or none",
        hosts.len()
    );
    let mut common = Config::new();
    common.ssl_mode(all.get_ssl_mode()).ssl_negotiation(all.get_ssl_negotiation());
    common.keepalives(all.get_keepalives()).keepalives_idle(all.get_keepalives_idle());
    common.target_session_attrs(all.get_target_session_attrs()).channel_binding(all.get_channel_binding());
    common.load_balance_hosts(all.get_load_balance_hosts());
    macro_rules! copy {
        ($($set:ident = $value:expr),*) => {$(
            if let Some(value) = $value {
                common.$set(value);
            }
        )*};
    }
    copy!(
        user = all.get_user(),
        password = all.get_password(),
        dbname = all.get_dbname(),
        options = all.get_options(),
        application_name = all.get_application_name(),
        connect_timeout = all.get_connect_timeout().copied(),
        tcp_user_timeout = all.get_tcp_user_timeout().copied(),
        keepalives_interval = all.get_keepalives_interval(),
        keepalives_retries = all.get_keepalives_retries()
    );
    let one = |(at, host): (usize, &Host)| {
        let mut config = common.clone();
        match host {
            Host::Tcp(name) => config.host(name),
            Host::Unix(folder) => config.host_path(folder),
        };
        if let Some(address) = addresses.get(at) {
            config.hostaddr(*address);
        }
        config.port(*ports.get(at).or(ports.first()).unwrap_or(&DEFAULT_PORT));
        config
    };
    Ok(hosts.iter().enumerate().map(one).collect())
}

fn address(config: &Config) -> String {
    let port = config.get_ports()[0];
    match &config.get_hosts()[0] {
        Host::Tcp(name) => format!("{name}:{port}"),
        Host::Unix(folder) => format!("{}:{port}", folder.display()),
    }
}

impl Connection {
    /// Runs statements as one transaction, and reads the last value that they return as JSON.
    pub(crate) async fn query<T: DeserializeOwned>(&self, statements: &str) -> anyhow::Result<T> {
        let messages = self.execute(statements).await?;
        let mut value = None;
        for message in &messages {
            if let SimpleQueryMessage::Row(row) = message {
                value = row.try_get(0)?;
            }
        }
        serde_json::from_str(value.unwrap_or("null"))
            .context("the installed SQL is that of another release: repeat `portcullis sync init`")
    }

    pub(crate) async fn execute(&self, statements: &str) -> anyhow::Result<Vec<SimpleQueryMessage>> {
        let answer = timeout(self.timeout, self.client.simple_query(&format!("{SETTINGS} {statements}"))).await;
        answer.context("the database does not answer")?.map_err(|error| match error.as_db_error() {
            Some(refusal)
                if [SqlState::INVALID_SCHEMA_NAME, SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_FUNCTION]
                    .contains(refusal.code()) =>
            {
                anyhow!("{}: run `portcullis sync init`", refusal.message())
            }
            Some(refusal) if *refusal.code() == SqlState::INSUFFICIENT_PRIVILEGE => anyhow!(
                "{}: `init` needs `CREATE` on the database, and must connect as the owner of the schema `portcullis`. Other \
                 commands need the sync user, with `ALL` on its contents and without row-level security",
                refusal.message()
            ),
            Some(refusal) if *refusal.code() == SqlState::LOCK_NOT_AVAILABLE => {
                anyhow!("a long transaction or a dump uses the schema `portcullis`: try again once it has ended")
            }
            Some(refusal) => anyhow!("{}", refusal.message()),
            None => anyhow!("the connection to the database failed: {error}"),
        })
    }
}

pub(crate) fn nullable(text: Option<&str>) -> String {
    text.map_or_else(|| "NULL".to_owned(), literal)
}

pub(crate) fn array(items: impl IntoIterator<Item = impl Display>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| literal(&item.to_string())).collect();
    format!("ARRAY[{}]::text[]", items.join(","))
}
