//! `portcullis bench churn`.

use portcullis_tests::dev::Dev;

use crate::shell::run_in;

#[tokio::test(flavor = "multi_thread")]
async fn the_benchmark_reports_the_memory_of_each_node() -> anyhow::Result<()> {
    let dev = Dev::start(&["--nodes", "1"]).await?;
    let environment = [("PORTCULLIS_ENDPOINT", dev.nodes[0].client.as_str())];
    let printed = run_in(&environment, &["bench", "churn", "--for", "1s", "--rate", "20", "-o", "json"]).await?.done();
    let report: serde_json::Value = serde_json::from_str(&printed)?;
    assert_eq!(report["errors"], 0, "{report}");
    assert!(report["rate"].as_f64().is_some_and(|rate| rate > 0.0), "{report}");
    assert!(report["nodes"][0]["secondHalfKib"].as_u64().is_some_and(|kib| kib > 1_024), "{report}");
    let elsewhere = [("PORTCULLIS_ENDPOINT", "127.0.0.1:1")];
    run_in(&elsewhere, &["bench", "churn"]).await?.assert_refused(&["127.0.0.1:1", "node's machine"]);
    Ok(())
}
