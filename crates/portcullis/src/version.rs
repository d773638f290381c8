//! `portcullis version`.

use portcullis_cli::{Output, output};
use portcullis_machine::{VERSION_MIN, VERSION_SUPPORTED};
use serde::Serialize;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Build {
    version: &'static str,
    /// Set by `build.rs`.
    commit: &'static str,
    cluster_version_min: u32,
    cluster_version_max: u32,
    planted_faults: bool,
}

const CURRENT: Build = Build {
    version: env!("CARGO_PKG_VERSION"),
    commit: env!("PORTCULLIS_BUILD_COMMIT"),
    cluster_version_min: VERSION_MIN,
    cluster_version_max: VERSION_SUPPORTED,
    planted_faults: cfg!(feature = "planted-faults"),
};

pub(crate) fn print(format: Output) -> anyhow::Result<()> {
    match format {
        Output::Json => output::line(serde_json::to_string(&CURRENT)?),
        Output::Table | Output::Csv => {
            // The fault-injection harness looks for these words.
            let hooks = if CURRENT.planted_faults { " (test build)" } else { "" };
            output::line(format_args!("portcullis {}{hooks}", CURRENT.version));
            output::line(format_args!("commit: {}", CURRENT.commit));
            output::line(format_args!("cluster versions: {VERSION_MIN} to {VERSION_SUPPORTED}"));
        }
    }
    Ok(())
}
