//! Connections to the application's database.
//!
//! A pooler may give each transaction to another session. So each message is one transaction with its own settings, and no
//! statement is prepared.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
pub(crate) use portcullis_broker::postgres_literal as literal;
use portcullis_broker::{SecretFile, postgres_tls};
use portcullis_http_client::is_loopback;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_postgres::config::{Host, SslMode};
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
    config: Config,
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
        Ok(Self { config, password, tls: MakeRustlsConnect::new(postgres_tls(uses_tls, ca_file)?) })
    }

    pub(crate) async fn connect(&self) -> anyhow::Result<Connection> {
        let mut config = self.config.clone();
        if let Some(password) = &self.password {
            config.password(password.read()?);
        }
        let connected = timeout(CONNECT_TIMEOUT, Box::pin(config.connect(self.tls.clone()))).await;
        let connected = connected.with_context(|| format!("the database at `{}` does not answer", self.address()))?;
        let (client, connection) =
            connected.with_context(|| format!("cannot connect to the database at `{}`", self.address()))?;
        let mut task = JoinSet::new();
        // The client's calls report a failure of the connection.
        task.spawn(async move { drop(connection.await) });
        Ok(Connection { client, timeout: MESSAGE_TIMEOUT, _task: task })
    }

    fn address(&self) -> String {
        let hosts = self.config.get_hosts().iter().enumerate().map(|(at, host)| {
            let ports = self.config.get_ports();
            let port = ports.get(at).or(ports.first()).unwrap_or(&DEFAULT_PORT);
            match host {
                Host::Tcp(name) => format!("{name}:{port}"),
                Host::Unix(folder) => format!("{}:{port}", folder.display()),
            }
        });
        hosts.collect::<Vec<_>>().join(",")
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
                "{}: connect as the sync user, which needs `CREATE` on the database for `init`, and must own the schema \
                 `portcullis` or have `ALL` on it and its contents, without row-level security",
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
