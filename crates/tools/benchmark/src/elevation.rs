//! Benchmarks access requests: list latency, the time until a grant takes effect, and the accuracy of its start and
//! end.
//!
//! Lists are fetched sequentially, as by an interactive user. Each requested grant is compared with a direct grant made
//! just before it, so that both see the same machine load.

mod dataset;
mod lists;
mod usable;
mod window;

use anyhow::Context;
use portcullis_cli::{Global, connect};
use serde::Serialize;

use super::Flags;
use super::drive::{Load, Measured};
use dataset::RequestDataset;

pub(super) use usable::{Compared, Took};
pub(super) use window::Margins;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Elevated {
    pub(super) entitlements: u32,
    pub(super) open_requests: u32,
    pub(super) lists: Vec<Listed>,
    #[serde(flatten)]
    pub(super) compared: Compared,
    /// The margins of a two-second grant at each endpoint.
    pub(super) windows: Vec<Margins>,
}

/// The latency of one list.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Listed {
    pub(super) list: &'static str,
    #[serde(flatten)]
    pub(super) measured: Measured,
}

/// Runs the benchmark in a dedicated tenant, which is loaded if it does not exist.
pub(super) async fn run(global: &Global, flags: &Flags) -> anyhow::Result<Elevated> {
    let office = RequestDataset { entitlements: flags.entitlements, requests: flags.requests };
    let client = connect::client(&global.endpoint, global)?;
    let tenant = office.load(&client).await.context("cannot load entitlements and requests")?;
    let client = client.for_tenant(&tenant);
    let load = Load { concurrency: 1, rate: None, warm_up: super::WARM_UP, period: flags.period };
    let mut lists = Vec::new();
    for (list, call) in lists::all(office) {
        let measured = load.drive(std::slice::from_ref(&client), &global.endpoint, call).await;
        lists.push(Listed { list, measured });
    }
    let compared = usable::compare(&client, flags.period).await?;
    let windows = window::measure(global, &tenant).await?;
    Ok(Elevated { entitlements: office.entitlements, open_requests: office.requests, lists, compared, windows })
}
