//! A change that affects nobody fails nobody's check, even for a client that never retries.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use portcullis_client::v1;
use portcullis_tests::requests::question;
use portcullis_tests::{Cluster, schedule};
use portcullis_wire::v1::authorization_client::AuthorizationClient;

use crate::revocation::touch;

const WRITES: usize = 150;

fn schema(nth: usize) -> v1::WriteSchemaRequest {
    let record = format!("relation doctor: user permission view = doctor permission unused{nth} = doctor");
    v1::WriteSchemaRequest {
        schema: format!("definition user {{}} definition record {{ {record} }}"),
        ..<_>::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_check_fails_while_schemas_are_written() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    client.write_schema(schema(0)).await?;
    client.write_relationships(touch(&["record:1#doctor@user:ann"])).await?;
    let stock = AuthorizationClient::connect(format!("http://{}", cluster.node(1).client_address)).await?;
    let is_done = AtomicBool::new(false);
    let check = || question("user:ann", "view", "record:1");
    let checking = (0..12).map(async |nth| {
        let mut stock = stock.clone();
        while !is_done.load(Ordering::Relaxed) {
            let decisions: Vec<_> = match nth % 3 {
                0 => vec![stock.check(check()).await?.into_inner().decision()],
                1 => {
                    let batch =
                        v1::BatchCheckRequest { items: vec![check().item.unwrap_or_default(); 50], ..<_>::default() };
                    stock
                        .batch_check(batch)
                        .await?
                        .into_inner()
                        .results
                        .iter()
                        .map(v1::BatchCheckResult::decision)
                        .collect()
                }
                _ => {
                    let request = v1::StreamCheckRequest { item: check().item, ..<_>::default() };
                    let answers = stock.stream_check(stream::repeat(request).take(20)).await?.into_inner();
                    answers.map_ok(|answer| answer.result.unwrap_or_default().decision()).try_collect().await?
                }
            };
            anyhow::ensure!(decisions.iter().all(|decision| *decision == v1::Decision::Allow), "{decisions:?}");
        }
        Ok(())
    });
    let writing = async {
        for nth in 1..=WRITES {
            client.write_schema(schema(nth)).await?;
        }
        is_done.store(true, Ordering::Relaxed);
        Ok(())
    };
    futures::try_join!(try_join_all(checking), writing)?;
    cluster.finish()
}
