//! `portcullis health`: the health check of a container.

use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;
use portcullis_cli::{Global, Output, output};
use portcullis_server::probe;
use portcullis_settings::{Settings, reachable};

/// `portcullis health`.
#[derive(Args, Debug)]
pub(crate) struct Flags {
    /// Address of the node's HTTP listener, whose certificate is not verified. By default, `http-listen` from the
    /// environment or the configuration file, or else 127.0.0.1:8622.
    #[arg(value_name = "HOST:PORT")]
    address: Option<String>,
}

/// Runs the command. Container engines take the exit status 1 as unhealthy, and reserve 2.
pub(crate) fn run(global: &Global, flags: Flags) -> anyhow::Result<ExitCode> {
    let address = match flags.address {
        Some(address) => address,
        None => reachable(Settings::read(portcullis_settings::Flags::default())?.http_listen.value).to_string(),
    };
    ensure!(
        address.rsplit_once(':').is_some_and(|(host, port)| !host.contains('/') && port.parse::<u16>().is_ok()),
        "`{address}` is not an address: use one such as `127.0.0.1:8622`"
    );
    let reason = probe::ready(&address, global.timeout).err().map(|error| error.to_string());
    match (global.output, &reason) {
        (Output::Json, _) => {
            output::line(serde_json::json!({ "address": address, "ready": reason.is_none(), "unreadyReason": reason }));
        }
        (Output::Table | Output::Csv, None) => output::line(format_args!("{address} is ready")),
        (Output::Table | Output::Csv, Some(reason)) => output::line(format_args!("{address} is not ready: {reason}")),
    }
    Ok(if reason.is_none() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
