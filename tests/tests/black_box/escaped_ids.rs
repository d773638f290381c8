//! Object ids with escapes.

use portcullis_client::{ObjectKey, v1};
use portcullis_tests::{Cluster, requests};
use portcullis_wire::authzed::v1::check_permission_response::Permissionship;
use portcullis_wire::authzed::v1::relationship_update::Operation;

use crate::authzed::{question, services};
use crate::checks::{assert_allowed, assert_denied};
use crate::shell::{CommandOutput, run_in};

async fn run(cluster: &Cluster, line: &str) -> anyhow::Result<CommandOutput> {
    let args: Vec<&str> = line.split(' ').collect();
    run_in(&[("PORTCULLIS_ENDPOINT", cluster.node(1).client_address.as_str())], &args).await
}

#[tokio::test]
async fn the_cli_converts_between_names_and_ids() -> anyhow::Result<()> {
    assert_eq!(run_in(&[], &["id", "escape", "Domain Users", "a@b"]).await?.done(), "Domain%20Users\na@b\n");
    assert_eq!(run_in(&[], &["id", "unescape", "CORP%5Cops"]).await?.done(), "CORP\\ops\n");
    assert_eq!(
        run_in(&[], &["id", "unescape", "=1%281%29", "-o", "csv"]).await?.done(),
        "name,id\n'=1(1),'=1%281%29\n"
    );
    run_in(&[], &["id", "unescape", "CORP%5cops"]).await?.assert_refused(&["portcullis id escape"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn escaped_ids_are_checked_paged_locked_and_erased() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let (client, mut authzed) = (cluster.client(1), services(&cluster, 1).await?);
    authzed
        .write_schema("definition user {}\ndefinition document {\n relation reader: user\n permission view = reader\n}")
        .await?;
    let user = format!("user:{}", ObjectKey::escape("o'brien@x.org")?);
    let written = ["a%20b", "a%20c"].map(|id| format!("document:{id}#reader@{user}"));
    authzed.write(&[(Operation::Touch, written[0].as_str()), (Operation::Touch, written[1].as_str())]).await?;
    assert_eq!(authzed.check(question(&user, "view", "document:a%20b")).await?, Permissionship::HasPermission);
    let views = requests::question(&user, "view", "document:a%20b");
    assert_allowed(&cluster, &views).await;

    let (mut pages, mut page_token) = (0, String::new());
    while pages == 0 || !page_token.is_empty() {
        let page = v1::ReadRelationshipsRequest { page_size: 1, page_token, ..<_>::default() };
        (pages, page_token) = (pages + 1, client.read_relationships(page).await?.next_page_token);
    }
    assert_eq!(pages, 2);
    let read = run(&cluster, "relationship read document:a%20c -o csv").await?.done();
    assert!(read.contains("a%20c") && !read.contains("a%20b"), "{read}");

    client.create_lock(requests::lock("held", &user)).await?;
    assert_denied(&cluster, &views).await;
    // The lock is not about `user:o`, so it neither prevents this erasure nor changes.
    client.create_lock(requests::lock("other", "document:user:o")).await?;
    run(&cluster, "audit erase user:o").await?.done();
    assert_denied(&cluster, &views).await;
    client.delete_lock(requests::unlock("held")).await?;
    authzed.write(&[(Operation::Delete, written[0].as_str()), (Operation::Delete, written[1].as_str())]).await?;
    assert!(run(&cluster, "audit tail -o json").await?.done().contains("brien"));
    run(&cluster, &format!("audit erase {user}")).await?.done();
    assert!(!run(&cluster, "audit tail -o json").await?.done().contains("brien"));
    cluster.finish()
}
