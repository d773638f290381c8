//! The CPU time of one node for a large import and for deletions by filter, with the compactions that they cause.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use portcullis_client::v1;
use portcullis_client::v1::relationship_update::Operation::Touch;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::Args;
use crate::against::OTHER;
use crate::cluster::{self, Cluster};
use crate::drive::Load;
use crate::production::ROWS_PER_WRITE;
use crate::report::{Report, Row};

const IMPORTED: usize = 10_000_000;
const DELETED: usize = 100_000;
const DELETIONS: usize = 3;
const USERS: usize = 100_000;
const CALLERS: usize = 4;
/// A write buffer is flushed this long after its load, and the compaction that follows belongs to the import.
pub(crate) const SHRINKS_AFTER: Duration = Duration::from_secs(12);

pub(crate) async fn run(args: &Args, report: &mut Report) -> Result<()> {
    // Side by side, both builds get the machine's changing speed.
    let other = async { if let Some(other) = &args.against { measure(other, args).await.map(Some) } else { Ok(None) } };
    let (ours, theirs) = tokio::try_join!(measure(&args.portcullis, args), other)?;
    let names = ["CPU time of importing 10 million relationships", "CPU time of deleting 100,000 by filter"];
    for (at, name) in names.into_iter().enumerate() {
        report.add(match theirs {
            Some(theirs) => Row::times(name, (ours[at], theirs[at]), OTHER),
            None => Row::amount(name, (ours[at].as_secs_f64(), "s")),
        });
    }
    Ok(())
}

async fn measure(binary: &Path, args: &Args) -> Result<[Duration; 2]> {
    let cluster = Cluster::start(binary, 1, false, &[]).await?;
    let client = cluster.client(1, "default")?;
    let types =
        (0..=DELETIONS).map(|nth| format!("definition doc{nth} {{ relation viewer: user  permission view = viewer }}"));
    let schema = format!("definition user {{}} {}", types.collect::<Vec<_>>().join(" "));
    client.write_schema(v1::WriteSchemaRequest { schema, ..<_>::default() }).await?;
    cluster.run("role create reader --permission doc0#view")?;
    cluster.run("lock add user:locked --reason benchmark")?;
    let import = async |of: usize, rows: usize| {
        let load = Load::new(vec![client.clone()], move |client, nth| {
            let row =
                |at: usize| format!("doc{of}:{}#viewer@user:{}", uuid(at * (DELETIONS + 1) + of), uuid(at % USERS));
            let rows = (nth * ROWS_PER_WRITE..(nth + 1) * ROWS_PER_WRITE).map(row).collect();
            async move { cluster::write(&client, Touch, rows).await }
        });
        load.send(CALLERS, args.scaled(rows).div_ceil(ROWS_PER_WRITE)).await
    };
    let start = cluster.cpu_time_when_idle().await?;
    import(0, IMPORTED).await?;
    tokio::time::sleep(SHRINKS_AFTER).await;
    let imported = cluster.cpu_time_when_idle().await?.saturating_sub(start);
    let mut deleted = Vec::new();
    for of in 1..=DELETIONS {
        import(of, DELETED).await?;
        let start = cluster.cpu_time_when_idle().await?;
        let filter = Some(v1::RelationshipFilter { resource_type: format!("doc{of}"), ..<_>::default() });
        client.delete_relationships(v1::DeleteRelationshipsRequest { filter, ..<_>::default() }).await?;
        deleted.push(cluster.cpu_time_when_idle().await?.saturating_sub(start));
    }
    Ok([imported, crate::drive::percentile(&mut deleted, 50)])
}

pub(crate) fn uuid(seed: usize) -> String {
    let hex = format!("{:032x}", StdRng::seed_from_u64(seed as u64).random::<u128>());
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
