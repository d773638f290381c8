//! Whole audit records, their filters and exports, and what tenants may read of them.

use std::path::Path;

use futures::TryStreamExt;
use portcullis_client::v1;
use portcullis_tests::{Cluster, requests};
use serde_json::{Value, json};

use crate::callers::{key_of, right};
use crate::shell::{CommandOutput, run_by, run_in};

/// A caller of a cluster with authentication.
struct Caller<'a> {
    cluster: &'a Cluster,
    key: String,
}

impl<'a> Caller<'a> {
    /// Creates a key for a subject, which gets a role over a tenant unless the role is empty.
    async fn new(cluster: &'a Cluster, subject: &str, role: &str, tenant: &str) -> anyhow::Result<Self> {
        if !role.is_empty() {
            let id = format!("{role}-{tenant}-{}", subject.replace(':', "-"));
            cluster.client(1).create_grant(v1::CreateGrantRequest { id, ..right(subject, role, tenant) }).await?;
        }
        Ok(Self { cluster, key: key_of(cluster.client(1), subject).await?.key })
    }

    async fn attempt(&self, line: &str) -> anyhow::Result<CommandOutput> {
        run_by(self.cluster, &self.key, &line.split(' ').collect::<Vec<_>>()).await
    }

    async fn run(&self, line: &str) -> anyhow::Result<String> {
        Ok(self.attempt(line).await?.done())
    }

    async fn json(&self, line: &str) -> anyhow::Result<Vec<Value>> {
        Ok(self.run(&format!("{line} -o json")).await?.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
    }

    async fn commands(&self, line: &str) -> anyhow::Result<Vec<String>> {
        Ok(self.json(line).await?.iter().map(|entry| entry["command"].as_str().unwrap().to_owned()).collect())
    }

    /// Returns an export with records.
    async fn export(&self, flags: &str) -> anyhow::Result<String> {
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("log.jsonl");
        self.run(&format!("audit export --records --out {}{flags}", file.display())).await?;
        Ok(std::fs::read_to_string(file)?)
    }

    async fn verify(&self, export: &str) -> anyhow::Result<Value> {
        let (file, key) = (tempfile::NamedTempFile::new()?, self.run("audit keys").await?);
        std::fs::write(file.path(), export)?;
        verify(file.path(), key.trim()).await
    }
}

async fn verify(file: &Path, key: &str) -> anyhow::Result<Value> {
    let output = run_in(&[], &["audit", "verify", &file.display().to_string(), "--key", key, "-o", "json"]).await?;
    let result: Value = serde_json::from_str(&output.stdout)?;
    assert_eq!(output.status, Some(i32::from(result["intact"] != true)), "{output:?}");
    Ok(result)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_proves_whole_records_and_respects_erasure() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let ada = Caller::new(&cluster, "user:ada", "admin", "system").await?;
    ada.run("role create operator --permission server#reboot").await?;
    ada.run("role update operator --permission server#wipe").await?;
    let members: Vec<String> = (0..12).map(|nth| format!("group:eng#member@user:u{nth}")).collect();
    ada.run(&format!("relationship create {}", members.join(" "))).await?;
    ada.run("cluster join-token create").await?;
    ada.run("audit rotate-key").await?;

    let index = ada.json("audit tail --subject user:u11").await?[0]["index"].clone();
    let written = ada.json(&format!("audit show {index}")).await?.remove(0);
    assert_eq!(written["changes"].as_array().map(Vec::len), Some(12), "{written}");
    let updated = ada.json("audit tail --records --actor user:ada --tenant default").await?.remove(1);
    let permissions = ["before", "after"].map(|when| updated["changes"][0][when]["permissions"].clone());
    assert_eq!(permissions, [json!(["server#reboot"]), json!(["server#wipe"])], "{updated}");

    let export = ada.export("").await?;
    let result = ada.verify(&export).await?;
    assert_eq!(result["records"], json!({ "verified": result["treeSize"], "erased": 0, "secret": 0 }));
    assert!(!export.contains("sealed") && !export.contains("\"proof\""));
    let line = export.lines().find(|line| line.contains("user:u11") && line.starts_with("{\"record\"")).unwrap();
    for forged in [
        export.replace("server#wipe", "server#view"),
        export.replace(r#""permissions":["server#reboot"]"#, r#""permissions":[]"#),
        export.replace(&format!("{line}\n"), ""),
        export.replace(line, r#"{"omitted":"erased"}"#),
        export.replace(line, r#"{"omitted":"secret"}"#),
    ] {
        let result = ada.verify(&forged).await?;
        assert!(result["problem"].as_str().is_some_and(|problem| problem.contains("record of leaf")), "{result}");
    }

    ada.run("relationship delete group:eng#member@user:u11").await?;
    ada.run("audit erase user:u11").await?;
    for (flags, erased) in [(String::new(), 2), (format!(" --from {index} --to {}", index.as_u64().unwrap() + 1), 1)] {
        let export = ada.export(&flags).await?;
        assert!(!export.contains("user:u11"));
        assert_eq!(ada.verify(&export).await?["records"]["erased"], erased);
    }
    let shown = ada.run(&format!("audit show {index}")).await?;
    assert!(!shown.contains("user:u11") && shown.contains("user:u10") && shown.contains("an erasure"), "{shown}");
    assert_eq!(ada.verify(&export).await?["intact"], true, "an earlier export stays valid");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_is_filtered() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let ada = Caller::new(&cluster, "user:ada", "admin", "system").await?;
    let bea = Caller::new(&cluster, "user:bea", "admin", "default").await?;
    ada.run("role create viewer --permission doc#view").await?;
    bea.run("grant user:al viewer doc:a --id al").await?;
    bea.run("grant user:alice viewer doc:b").await?;
    ada.run("revoke al").await?;
    for (flags, expected) in [
        ("--actor user:bea", &["CreateGrant", "CreateGrant"][..]),
        ("--subject user:al", &["CreateGrant", "RevokeGrants"][..]),
        ("--subject user:al --actor user:ada", &["RevokeGrants"][..]),
        ("--subject doc:b", &["CreateGrant"][..]),
        ("--subject user:ada --tenant default", &[][..]),
        ("--command revoke-grants", &["RevokeGrants"][..]),
        ("--tenant default --last 2", &["CreateGrant", "RevokeGrants"][..]),
        ("--until 2001-01-01T00:00:00Z", &[][..]),
        ("--actor user:bea --until 2101-01-01T00:00:00Z -n 1", &["CreateGrant"][..]),
    ] {
        assert_eq!(ada.commands(&format!("audit tail {flags}")).await?, expected, "{flags}");
    }
    ada.attempt("audit tail --command Grant").await?.assert_refused(&["`Grant`", "CreateGrant"]);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_record_arrives_in_parts() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let client = cluster.client(1);
    let members: Vec<String> =
        (0..1_000).map(|nth| format!("group:{0:0>900}#member@user:{0:0>900}", nth + 1)).collect();
    let members: Vec<&str> = members.iter().map(String::as_str).collect();
    client.write_relationships(crate::revocation::touch(&members)).await?;
    let command = "WriteRelationships".to_owned();
    let request = v1::ReadRecordsRequest { command, last: 1, evidence: true, ..Default::default() };
    let messages: Vec<_> = client.read_records(request).await?.try_collect().await?;
    let mut total = 0;
    for message in &messages {
        let bytes: usize = message.records.iter().map(|part| part.json.len() + part.evidence.len()).sum();
        assert!(bytes < 3 << 20, "{bytes}");
        total += bytes;
    }
    assert!(total > 4 << 20, "{total}");
    let json: String = messages.into_iter().flat_map(|message| message.records).map(|part| part.json).collect();
    assert_eq!(serde_json::from_str::<Value>(&json)?["changes"].as_array().map(Vec::len), Some(1_000));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_auditor_reads_only_the_current_life_of_its_tenant() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let ada = Caller::new(&cluster, "user:ada", "admin", "system").await?;
    let eve = Caller::new(&cluster, "user:eve", "", "").await?;
    ada.run("tenant create acme").await?;
    ada.run("--tenant acme role create hidden-old --permission doc#view").await?;
    eve.attempt("--tenant acme role list").await?.assert_refused(&["may not `read`"]);
    cluster.client(1).delete_tenant(v1::DeleteTenantRequest { id: "acme".to_owned(), options: None }).await?;
    ada.run("tenant create acme").await?;
    let aud = Caller::new(&cluster, "user:aud", "auditor", "acme").await?;
    // The leader ends both grants in commands of `system`, usually in the same one.
    for (tenant, name) in [("default", "hidden-other"), ("acme", "own")] {
        ada.run(&format!("--tenant {tenant} role create {name} --permission doc#view")).await?;
        ada.run(&format!("--tenant {tenant} grant user:{name} {name} doc:a --for 3s")).await?;
    }
    let has_ended = async || Ok(!aud.commands("--tenant acme audit tail --command ExpireGrants").await?.is_empty());
    portcullis_tests::wait::until_true("the grant to end", std::time::Duration::from_mins(1), has_ended).await?;

    let seen = aud.commands("--tenant acme audit tail").await?;
    assert_eq!(seen, ["CreateTenant", "CreateGrant", "CreateRole", "CreateGrant", "ExpireGrants"]);
    for flags in ["--since 0", "--since 0 --records -o json"] {
        let log = aud.run(&format!("--tenant acme audit tail {flags}")).await?;
        assert!(!log.contains("hidden"), "{log}");
    }
    let all = ada.json("--tenant acme audit tail --command CreateRole").await?;
    assert_eq!(all.len(), 2, "an auditor of the cluster also reads the deleted tenant");
    aud.attempt(&format!("--tenant acme audit show {}", all[0]["index"])).await?.assert_refused(&["does not belong"]);
    assert!(aud.json("--tenant acme audit refused").await?.is_empty());
    for line in ["audit tail", "--tenant system audit tail", "--tenant default audit show 0", "audit refused"] {
        aud.attempt(line).await?.assert_refused(&["may not `audit`"]);
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_calls_are_recorded_and_counted_outside_the_log() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let ada = Caller::new(&cluster, "user:ada", "admin", "system").await?;
    let gina = Caller::new(&cluster, "user:gina", "granter", "default").await?;
    ada.run("role create viewer --permission doc#view").await?;
    gina.attempt("grant user:al viewer doc:a").await?.assert_refused(&["cannot grant"]);
    gina.attempt("--as user:ada role list").await?.assert_refused(&["impersonate"]);
    let client = cluster.node(1).client_of(&gina.key)?;
    for _ in 0..200 {
        let refused = client.create_role(requests::role("mine", ["doc#view"])).await.unwrap_err();
        assert_eq!(refused.reason(), "PERMISSION_DENIED");
    }
    let calls = ada.json("audit refused --actor user:gina").await?;
    let about = |nth: usize| json!([calls[nth]["caller"], calls[nth]["method"]]);
    assert_eq!(about(0), json!(["user:gina", "CreateGrant"]));
    assert_eq!((about(1), &calls[1]["onBehalfOf"]), (json!(["user:gina", "ListRoles"]), &json!("user:ada")));
    assert!((60..=120).contains(&calls.len()), "{}", calls.len());
    assert!(ada.json("audit refused --actor user:al").await?.is_empty());
    let future = ada.attempt("audit refused --since 2101-01-01T00:00:00Z -o json").await?;
    assert_eq!((future.status, future.stdout.as_str()), (Some(0), ""));
    assert!(future.stderr.contains("the period is empty"), "{future:?}");
    assert!(ada.commands("audit tail --actor user:gina").await?.is_empty());
    assert!(cluster.node(1).log().contains("call refused for lack of rights"));
    let metrics = crate::secrets::metrics(&cluster, 1, &ada.key).await?;
    assert!(metrics.contains("portcullis_authorization_failures_total{method=\"CreateRole\"} 200"), "{metrics}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_admin_manages_the_rights_over_its_tenant_and_a_holder_reads_its_grants() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let ada = Caller::new(&cluster, "user:ada", "admin", "system").await?;
    ada.run("tenant create acme").await?;
    Caller::new(&cluster, "user:old", "reader", "acme").await?;
    cluster.client(1).delete_tenant(v1::DeleteTenantRequest { id: "acme".to_owned(), options: None }).await?;
    ada.run("tenant create acme").await?;
    let bea = Caller::new(&cluster, "user:bea", "admin", "acme").await?;
    let rita = Caller::new(&cluster, "user:rita", "reader", "acme").await?;
    let hal = Caller::new(&cluster, "user:hal", "reader", "default").await?;

    let filter = Some(v1::GrantFilter { scope: "tenant:acme".to_owned(), ..Default::default() });
    let request = v1::ListGrantsRequest { tenant: "system".to_owned(), filter, ..Default::default() };
    let listed = cluster.node(1).client_of(&bea.key)?.list_grants(request).await?.grants;
    assert_eq!(listed.iter().map(|grant| &grant.subject).collect::<Vec<_>>(), ["user:bea", "user:rita"]);
    bea.run("--tenant system grants get reader-acme-user-rita").await?;
    let gina = Caller::new(&cluster, "user:gina", "granter", "acme").await?;
    for (caller, line) in [
        (&gina, "grants list --scope tenant:acme"),
        (&gina, "revoke admin-acme-user-bea"),
        (&rita, "grants list --scope tenant:acme"),
        (&rita, "revoke admin-acme-user-bea"),
        (&bea, "grants list"),
        (&bea, "grants list --scope tenant:default"),
        (&bea, "grants get reader-acme-user-old"),
        (&bea, "grants get nothing"),
        (&bea, "revoke nothing"),
        (&bea, "revoke admin-system-user-ada"),
        (&bea, "revoke reader-acme-user-rita reader-default-user-hal"),
    ] {
        caller.attempt(&format!("--tenant system {line}")).await?.assert_refused(&["in tenant `system`: grant it"]);
    }
    let by_filter = "--tenant system revoke --scope tenant:acme --subject";
    gina.attempt(&format!("{by_filter} user:bea")).await?.assert_refused(&["may not `administer`"]);
    assert!(bea.run(&format!("{by_filter} user:gina")).await?.contains("1 grant ended"));
    bea.run("--tenant system revoke reader-acme-user-rita").await?;
    rita.attempt("--tenant acme role list").await?.assert_refused(&["may not `read`"]);

    bea.run("--tenant acme role create viewer --permission doc#view").await?;
    bea.run("--tenant acme grant user:hal viewer doc:a --id his").await?;
    bea.run("--tenant acme grant user:rita viewer doc:a --id hers").await?;
    assert_eq!(hal.json("--tenant acme grants list --subject user:hal").await?.len(), 1);
    assert!(hal.json("--tenant nothing grants list --subject user:hal").await?.is_empty());
    hal.run("--tenant acme grants get his").await?;
    for line in ["grants get hers", "grants get nothing", "grants list --subject user:rita", "revoke his"] {
        hal.attempt(&format!("--tenant acme {line}")).await?.assert_refused(&["user:hal may not"]);
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_on_a_misspelt_type_is_an_error() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let ada = Caller::new(&cluster, "user:ada", "admin", "system").await?;
    let schema = "definition user {} definition doc { relation viewer: user\n permission view = viewer }".to_owned();
    cluster.client(1).write_schema(v1::WriteSchemaRequest { schema, ..Default::default() }).await?;
    for line in ["who --could view doc:a --type usr", "report access --subject usr:a", "report access --resource usr:a"]
    {
        ada.attempt(line).await?.assert_refused(&["no definition `usr`"]);
    }
    ada.attempt("who --could view doc:a --type doc#viewr").await?.assert_refused(&["`viewr`"]);
    assert!(ada.json("who --could view doc:a --type user").await?.is_empty());
    // A grant may go to a type that the schema lacks.
    ada.run("role create viewer --permission doc#view").await?;
    assert!(ada.attempt("grant usr:a viewer doc:a").await?.stderr.contains("the schema has no type `usr`"));
    for line in ["who --could view doc:a --type usr", "report access --subject usr:a"] {
        assert_eq!(ada.json(line).await?.len(), 1, "{line}");
    }
    cluster.finish()
}
