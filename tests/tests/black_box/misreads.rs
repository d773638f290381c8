//! Input that could be misread in a way that leaves or widens access.

use portcullis_tests::Cluster;
use portcullis_wire::authzed::v1 as authzed;
use tempfile::TempDir;

use crate::shell::{CommandOutput, run_in};

const SCHEMA: &str = "use expiration
caveat same_account(account int, wanted int) { account == wanted }
definition user {}
definition note {
    relation reader: user | user with expiration | user with same_account
    permission read = reader
}";

struct Fixture {
    cluster: Cluster,
    folder: TempDir,
}

impl Fixture {
    async fn start() -> anyhow::Result<Self> {
        let fixture = Self { cluster: Cluster::start(1).await?, folder: tempfile::tempdir()? };
        fixture.run_on("schema write", SCHEMA).await?.done();
        Ok(fixture)
    }

    async fn run(&self, line: &str) -> anyhow::Result<CommandOutput> {
        run_in(&[("PORTCULLIS_ENDPOINT", &self.cluster.node(1).client_address)], &line.split(' ').collect::<Vec<_>>())
            .await
    }

    /// Runs a command on a file with this content.
    async fn run_on(&self, line: &str, content: &str) -> anyhow::Result<CommandOutput> {
        let file = self.folder.path().join("input");
        std::fs::write(&file, content)?;
        self.run(&format!("{line} {}", file.display())).await
    }

    async fn exported(&self) -> anyhow::Result<String> {
        Ok(self.run("relationship export").await?.done())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_keeps_expirations_unless_told_otherwise() -> anyhow::Result<()> {
    let fixture = Fixture::start().await?;
    let expiring = "note:n#reader@user:guest[expiration:2090-01-01T00:00:00Z]";
    fixture.run(&format!("relationship create {expiring}")).await?.done();
    let rows = "note:n#reader@user:guest\nnote:n#reader@user:new\n";
    fixture.run_on("relationship import --on-conflict fail", rows).await?.assert_refused(&["user:guest", "exists"]);
    fixture.run_on("relationship import --dry-run", rows).await?.done();
    assert_eq!(fixture.exported().await?, format!("{expiring}\n"));
    assert!(fixture.run_on("relationship import", rows).await?.done().starts_with("2 read, 1 created"));
    assert_eq!(fixture.exported().await?, format!("{expiring}\nnote:n#reader@user:new\n"));
    fixture.run_on("relationship import --on-conflict touch", rows).await?.done();
    assert_eq!(fixture.exported().await?, rows);
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_names_the_line_that_the_schema_refuses_and_writes_nothing() -> anyhow::Result<()> {
    let fixture = Fixture::start().await?;
    let mut rows: Vec<String> = (0..2_500).map(|nth| format!("note:n{nth}#reader@user:kim")).collect();
    rows.push("note:n2#raeder@user:kim".to_owned());
    let refused = fixture.run_on("relationship import", &rows.join("\n")).await?;
    refused.assert_refused(&["line 2501", "raeder", "nothing was written"]);
    assert_eq!(fixture.exported().await?, "");
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_that_names_nothing_storable_is_refused() -> anyhow::Result<()> {
    let fixture = Fixture::start().await?;
    fixture.run("relationship create note:n#reader@user:kim[expiration:2090-01-01T00:00:00Z]").await?.done();
    for (command, named) in [
        ("delete note:n#read@user:kim", "permission"),
        ("delete note:n#raeder@user:kim", "raeder"),
        ("delete notes:n#reader@user:kim", "notes"),
        ("delete note:n#reader@users:kim", "users"),
        ("delete-by *@users:kim", "users"),
        ("delete-by *#raeder", "raeder"),
        ("delete-by note#read", "permission"),
        ("delete-by *@note:**#raeder", "raeder"),
    ] {
        fixture.run(&format!("relationship {command}")).await?.assert_refused(&[named]);
    }
    assert!(fixture.run("relationship delete note:n#reader@user:kim").await?.done().contains("1 deleted"));
    fixture.run("relationship delete note:n#reader@user:kim").await?.done();
    fixture.run("tenant create plain").await?.done();
    fixture.run("--tenant plain relationship delete group:g#membr@user:kim").await?.assert_refused(&["membr"]);
    fixture.run("--tenant plain relationship delete-by group#membr").await?.assert_refused(&["membr"]);
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_authzed_api_keeps_large_integers_and_refuses_misspelt_deletions() -> anyhow::Result<()> {
    let fixture = Fixture::start().await?;
    fixture
        .run(r#"relationship create note:n#reader@user:kim[same_account:{"wanted":9007199254740993}]"#)
        .await?
        .done();
    let mut api =
        authzed::permissions_service_client::PermissionsServiceClient::new(fixture.cluster.client(1).channel());
    let mut pages =
        api.export_bulk_relationships(authzed::ExportBulkRelationshipsRequest::default()).await?.into_inner();
    let exported = pages.message().await?.unwrap_or_default().relationships.remove(0);
    let write = |operation: authzed::relationship_update::Operation, relationship| authzed::WriteRelationshipsRequest {
        updates: vec![authzed::RelationshipUpdate { operation: operation.into(), relationship: Some(relationship) }],
        ..Default::default()
    };
    api.write_relationships(write(authzed::relationship_update::Operation::Touch, exported.clone())).await?;
    for (account, status) in [(9_007_199_254_740_993_u64, 0), (9_007_199_254_740_992, 1)] {
        let checked = fixture.run(&format!(r#"check user:kim read note:n --context {{"account":{account}}}"#)).await?;
        assert_eq!(checked.status, Some(status), "{checked:?}");
    }
    let misspelt = authzed::Relationship { relation: "raeder".to_owned(), ..exported };
    let refused = api.write_relationships(write(authzed::relationship_update::Operation::Delete, misspelt)).await;
    assert_eq!(refused.unwrap_err().code(), tonic::Code::FailedPrecondition);
    fixture.cluster.finish()
}
