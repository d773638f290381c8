//! The global options.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use portcullis_model::Subject;

use crate::output::Output;
use crate::values::duration;

/// Options shared by all client commands.
#[derive(Args, Clone, Debug)]
pub struct Global {
    /// Node addresses, nearest first.
    #[arg(
        long,
        global = true,
        env = "PORTCULLIS_ENDPOINT",
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        default_value = "127.0.0.1:8620"
    )]
    pub endpoint: Vec<String>,
    /// Tenant to operate on. If it is not given, the API key's default tenant takes the place of `default`.
    #[arg(long, global = true, env = "PORTCULLIS_TENANT", value_name = "TENANT", default_value = "default")]
    pub tenant: String,
    /// Whether the tenant was given on the command line.
    #[arg(skip)]
    pub has_tenant_flag: bool,
    /// Output format.
    #[arg(long, short, global = true, value_name = "FORMAT", default_value = "table")]
    pub output: Output,
    /// Timeout for the command. If it is not given, a revocation or other removal is repeated for up to 20s.
    #[arg(long, global = true, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    pub timeout: Duration,
    /// Whether the timeout was given on the command line.
    #[arg(skip)]
    pub has_timeout_flag: bool,
    /// CA certificates (PEM) for verifying nodes, such as `tls/ca.crt` in a node's data folder. Enables TLS.
    #[arg(long, global = true, value_name = "FILE", env = "PORTCULLIS_CA_FILE")]
    pub ca_file: Option<PathBuf>,
    /// Name to verify in the nodes' certificates instead of the endpoint's host, as behind a load balancer or a forwarded
    /// port.
    #[arg(long, global = true, value_name = "NAME", env = "PORTCULLIS_TLS_SERVER_NAME")]
    pub tls_server_name: Option<String>,
    /// File containing the API key. Alternatively, set `PORTCULLIS_API_KEY` to the key itself.
    #[arg(long, global = true, value_name = "FILE", env = "PORTCULLIS_API_KEY_FILE")]
    pub api_key_file: Option<PathBuf>,
    /// Client certificate (PEM).
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "PORTCULLIS_CERTIFICATE_FILE",
        requires = "certificate_key_file"
    )]
    pub certificate_file: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "PORTCULLIS_CERTIFICATE_KEY_FILE",
        requires = "certificate_file"
    )]
    pub certificate_key_file: Option<PathBuf>,
    /// Subject to act on behalf of or, on a listener without authentication, to run as.
    #[arg(long = "as", global = true, value_name = "SUBJECT", env = "PORTCULLIS_AS")]
    pub run_as: Option<Subject>,
}
