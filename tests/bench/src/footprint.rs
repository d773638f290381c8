//! The memory and the start time of one node.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use portcullis_client::{Client, Options};
use tempfile::TempDir;

use crate::Args;
use crate::cluster::Dataset;
use crate::process::{self, Process};
use crate::report::Row;

const SIZE: u32 = 1_700_000;
/// How long a node is left alone before it counts as idle.
const SETTLE: Duration = Duration::from_secs(3);

/// A node and its data, which outlives the process.
struct Node<'a> {
    binary: &'a Path,
    addresses: [String; 3],
    folder: TempDir,
}

struct Footprint {
    idle_mib: f64,
    peak_mib: f64,
    start: Duration,
}

pub(crate) async fn run(args: &Args) -> Result<Vec<Row>> {
    let ours = measure(&args.portcullis, &args.portcullis).await?;
    let mut rows = vec![
        Row::amount("Resident memory, idle", (ours.idle_mib, "MiB")),
        Row::amount("Peak memory while loading 1.7 million relationships", (ours.peak_mib, "MiB")),
    ];
    let name = "Start with 1.7 million relationships";
    rows.push(match &args.baseline {
        Some(baseline) => {
            Row::times(name, (ours.start, measure(baseline, &args.portcullis).await?.start), "the baseline")
        }
        None => Row::amount(name, (ours.start.as_secs_f64(), "s")),
    });
    Ok(rows)
}

async fn measure(binary: &Path, cli: &Path) -> Result<Footprint> {
    let node = Node { binary, addresses: process::addresses(), folder: tempfile::tempdir()? };
    let endpoint = &node.addresses[0];
    let call =
        |arguments: &str| process::output(&mut process::command(cli, &format!("--endpoint {endpoint} {arguments}")));
    let running = node.start()?;
    process::until("the node", async || call("cluster init")).await?;
    tokio::time::sleep(SETTLE).await;
    let idle_mib = running.observed().memory_mib("VmRSS")?;
    let dataset: Dataset =
        serde_json::from_slice(&call(&format!("--timeout 60s -o json bench dataset --size {SIZE}"))?)?;
    let peak_mib = running.observed().memory_mib("VmHWM")?;
    drop(running);

    let mut starts = Vec::new();
    for _ in 0..3 {
        let (started, _running) = (Instant::now(), node.start()?);
        // A new client has no backoff.
        let check = async || {
            let options = Options {
                timeout: Duration::from_millis(50),
                tenant: dataset.tenant.clone(),
                ..Options::new([endpoint])
            };
            Ok(Client::new(options)?.check(dataset.nth(0).request()).await?)
        };
        process::until("the restarted node", check).await?;
        starts.push(started.elapsed());
    }
    Ok(Footprint { idle_mib, peak_mib, start: crate::drive::percentile(&mut starts, 50) })
}

impl Node<'_> {
    fn start(&self) -> Result<Process> {
        let [client, peer, http] = &self.addresses;
        let arguments =
            format!("serve --node-id 1 --data-dir data --listen {client} --peer-listen {peer} --http-listen {http}");
        let mut serve = process::command(self.binary.canonicalize()?, &arguments);
        Process::start(serve.current_dir(self.folder.path()), &self.folder.path().join("log"))
    }
}
