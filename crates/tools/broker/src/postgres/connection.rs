//! The connection to the server.
//!
//! A pooler in transaction mode may give each transaction to another session. So each message is one transaction with its own
//! settings, and no statement is prepared.

use std::time::Duration;

use anyhow::{Context, ensure};
use portcullis_http_client::is_loopback;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::Settings;
pub(super) use crate::postgres_quote::{identifier, literal};
use crate::postgres_tls;
use crate::setting_file::SecretFile;
use crate::target::Failure;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The estimates for queries of the catalogue are high enough to start the JIT compiler, which takes longer than they do.
const SETTINGS: &str = "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL lock_timeout = '1s'; \
    SET LOCAL statement_timeout = '5s'; SET LOCAL jit = off";

pub(super) struct Connection {
    config: tokio_postgres::Config,
    password: Option<SecretFile>,
    tls: MakeRustlsConnect,
    /// The client, and the task of its connection, which ends when it is dropped.
    open: Option<(Client, JoinSet<()>)>,
    runtime: Handle,
}

impl Connection {
    /// Checks the settings. The first message connects.
    pub(super) fn new(settings: &Settings) -> anyhow::Result<Self> {
        let Settings { host, port, database, user, password_file, tls, ca_file, .. } = settings;
        let is_local = host.starts_with('/') || is_loopback(host);
        let has_port = host.contains(':') && !host.starts_with('/') && host.parse::<std::net::IpAddr>().is_err();
        ensure!(!host.is_empty() && !has_port, "`{host}` is not a host: give a name or an address, and set `port`");
        let uses_tls = tls.unwrap_or(!is_local || ca_file.is_some());
        ensure!(uses_tls || ca_file.is_none(), "`ca-file` is not used with `tls = false`: remove one of them");
        let mut config = tokio_postgres::Config::new();
        config.host(host.as_str()).port(port.unwrap_or(5432)).user(user.as_str());
        config.dbname(database.as_deref().unwrap_or("postgres")).application_name("portcullis broker");
        config.connect_timeout(CONNECT_TIMEOUT).ssl_mode(if uses_tls { SslMode::Require } else { SslMode::Disable });
        let password = password_file.as_deref().map(|path| SecretFile::new("password-file", path)).transpose()?;
        let tls =
            MakeRustlsConnect::new(postgres_tls::config(uses_tls, ca_file.as_deref(), postgres_tls::Identity::Host)?);
        Ok(Self { config, password, tls, open: None, runtime: Handle::current() })
    }

    /// Runs statements as one transaction.
    pub(super) fn execute(&mut self, statements: &str) -> Result<(), Failure> {
        self.send(statements).map(drop)
    }

    /// Runs a query, and reads each row as an object with the names of the columns.
    pub(super) fn query<T: DeserializeOwned>(&mut self, query: &str) -> Result<Vec<T>, Failure> {
        let mut rows = Vec::new();
        for message in self.send(&format!("SELECT row_to_json(found) FROM ({query}) found"))? {
            if let SimpleQueryMessage::Row(row) = message {
                let text = row.try_get(0)?.unwrap_or_default();
                rows.push(serde_json::from_str(text).context("cannot read the server's answer")?);
            }
        }
        Ok(rows)
    }

    fn send(&mut self, statements: &str) -> Result<Vec<SimpleQueryMessage>, Failure> {
        let runtime = self.runtime.clone();
        let attempt = async {
            let open = match self.open.take().filter(|(client, _)| !client.is_closed()) {
                Some(open) => open,
                None => self.connect().await?,
            };
            let result = open.0.simple_query(&format!("{SETTINGS}; {statements}")).await.map_err(Failure::from);
            if !matches!(result, Err(Failure::Unavailable(_))) {
                self.open = Some(open);
            }
            result
        };
        let result = runtime.block_on(async { tokio::time::timeout(MESSAGE_TIMEOUT, attempt).await });
        result.unwrap_or_else(|_| Err(Failure::Unavailable(format!("no answer within {MESSAGE_TIMEOUT:?}"))))
    }

    /// Makes the next message connect again, which may reach another server.
    pub(super) fn close(&mut self) {
        self.open = None;
    }

    async fn connect(&self) -> Result<(Client, JoinSet<()>), Failure> {
        let mut config = self.config.clone();
        if let Some(password) = &self.password {
            config.password(password.read()?);
        }
        let (client, connection) = config.connect(self.tls.clone()).await.context("cannot connect")?;
        let mut task = JoinSet::new();
        // The client's calls report a failure of the connection.
        task.spawn(async move { drop(connection.await) });
        Ok((client, task))
    }
}

impl From<tokio_postgres::Error> for Failure {
    fn from(error: tokio_postgres::Error) -> Self {
        match error.as_db_error() {
            // These classes concern the connection or the whole server.
            Some(refusal)
                if !["08", "25", "53", "57", "58"].iter().any(|class| refusal.code().code().starts_with(class)) =>
            {
                Self::Refused(format!("the server refused: {}", refusal.message()))
            }
            Some(_) | None => anyhow::Error::new(error).into(),
        }
    }
}
