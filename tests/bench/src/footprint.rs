//! The memory and the start time of one node.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::Args;
use crate::against::OTHER;
use crate::node::Node;
use crate::report::Row;

const SIZE: usize = 1_700_000;
/// How long a node is left alone before it counts as idle.
const SETTLE: Duration = Duration::from_secs(3);

struct Footprint {
    idle_mib: f64,
    peak_mib: f64,
    start: Duration,
}

pub(crate) async fn run(args: &Args) -> Result<Vec<Row>> {
    let ours = measure(&args.portcullis, args).await?;
    let mut rows = vec![
        Row::amount("Resident memory, idle", (ours.idle_mib, "MiB")),
        Row::amount("Peak memory while loading 1.7 million relationships", (ours.peak_mib, "MiB")),
    ];
    let name = "Start with 1.7 million relationships";
    rows.push(match &args.against {
        Some(other) => Row::times(name, (ours.start, measure(other, args).await?.start), OTHER),
        None => Row::amount(name, (ours.start.as_secs_f64(), "s")),
    });
    Ok(rows)
}

async fn measure(binary: &Path, args: &Args) -> Result<Footprint> {
    let node = Node::new(binary, "--node-id 1")?;
    let running = node.start(&[])?;
    node.init().await?;
    tokio::time::sleep(SETTLE).await;
    let idle_mib = running.observed().memory_mib("VmRSS")?;
    let dataset = node.load(&args.portcullis, args.scaled(SIZE))?;
    let peak_mib = running.observed().memory_mib("VmHWM")?;
    drop(running);
    Ok(Footprint { idle_mib, peak_mib, start: node.start_time(&dataset).await? })
}
