//! A tenant moves to another cluster unchanged, and is never usable in part.

use std::path::Path;

use portcullis_client::v1;
use portcullis_tests::Cluster;
use serde_json::Value;

use crate::shell::{CommandOutput, run_in};

const SCHEMA: &str = "use expiration
    caveat calm(subject_risk int, limit int) { subject_risk < limit }
    definition user {}
    definition group { relation member: user }
    definition doc {
        relation reader: user | user with calm | user with expiration
        relation banned: user
        permission read = reader - banned
    }";

/// Commands that leave a record of every type. Arguments are separated by `|`.
const SETUP: &str = r#"role|create|viewer|--permission|doc#view
role|create|admin|--permission|doc#edit|--inherits|viewer
role|create|payer|--permission|doc#pay
role|create|root|--permission|doc#own|--elevated-only
sod|create|apart|--roles|admin,payer|--static
relationship|create|doc:a#reader@user:ann|doc:a#reader@user:eve|doc:a#banned@user:eve|group:oncall#member@user:olga
relationship|create|doc:a#reader@user:cat[calm:{"limit":50}]|doc:a#reader@user:dan[expiration:2100-01-01T00:00:00Z]
risk|set|user:cat|20
external|add|user:max|--sponsor|user:lena|--until|2100-01-01T00:00:00Z|--reason|audit
grant|user:max|admin|doc:a|--id|max|--reason|"quoted" é
grant|user:bob|viewer|doc:a|--id|gone
grant|user:locked|viewer|doc:a|--id|locked
grant|user:left|viewer|doc:a|--id|left
access-review|create|q3|--role|viewer|--reviewer|user:lena|--due|14d|--unanswered|revoke|--reason|quarter
access-review|create|q2|--role|admin|--reviewer|user:lena|--due|14d|--unanswered|keep|--reason|quarter
access-review|complete|q2
--as|user:lena|access-review|revoke|q3|gone|--reason|left
lock|add|user:locked|--id|stolen|--for|2h|--reason|stolen
deactivation|add|user:left
entitlement|create|prod|--role|root|--scope|doc:a|--who|group:oncall#member|--max|1h|--approve|2 of user:lena,user:leo|--strict
entitlement|create|cool|--role|viewer|--scope|doc:b|--who|user:olga|--max|1h|--cool-down|1h
entitlement|create|moved|--role|viewer|--scope|doc:c|--who|user:olga|--max|1h|--approve|1 of user:lena
--as|user:olga|request|create|prod|--id|half|--reason|work
--as|user:lena|review|approve|half
--as|user:olga|request|create|cool|--id|once|--reason|work
--as|user:olga|relinquish|once
--as|user:olga|request|create|moved|--id|stale|--reason|work
entitlement|edit|moved|--max|2h
tenant|quota|default|--grants|100
webhook|create|hook|--url|https://hooks.invalid/in|--event|alert.raised"#;

/// Runs a command whose arguments are separated by `|`.
pub(crate) async fn run(cluster: &Cluster, line: &str) -> CommandOutput {
    let args: Vec<&str> = line.split('|').collect();
    run_in(&[("PORTCULLIS_ENDPOINT", &cluster.node(1).client_address)], &args).await.expect("the command runs")
}

/// Asserts that a command fails with an error that contains `words`.
pub(crate) async fn assert_fails(cluster: &Cluster, line: &str, words: &str) {
    let ran = run(cluster, line).await;
    assert!(ran.status == Some(2) && ran.stderr.contains(words), "{line}: {ran:?}");
}

/// Exports a tenant and returns the lines after the header.
async fn content(cluster: &Cluster, tenant: &str) -> Vec<String> {
    let ran = run(cluster, &format!("tenant|export|{tenant}|-")).await;
    assert_eq!(ran.status, Some(0), "{ran:?}");
    ran.stdout.lines().skip(1).map(str::to_owned).collect()
}

async fn populated(folder: &Path) -> anyhow::Result<(Cluster, String)> {
    let cluster = Cluster::start_with(1, &["--signals", "off"]).await?;
    cluster.client(1).write_schema(v1::WriteSchemaRequest { schema: SCHEMA.to_owned(), ..<_>::default() }).await?;
    for line in SETUP.lines() {
        let ran = run(&cluster, line).await;
        assert_eq!(ran.status, Some(0), "{line}: {ran:?}");
    }
    let file = folder.join("default.jsonl").display().to_string();
    let printed = run(&cluster, &format!("tenant|export|default|{file}")).await.done();
    assert!(printed.contains("not exported: rights over the tenant"), "{printed}");
    Ok((cluster, file))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_round_trips_and_behaves_as_before() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (source, file) = populated(folder.path()).await?;
    let exported = content(&source, "default").await;
    let trailer: Value = serde_json::from_str(exported.last().expect("there is a trailer"))?;
    assert_eq!(trailer["counts"].as_object().map(serde_json::Map::len), Some(15), "{trailer}");
    assert!(!exported.concat().contains("secret"));
    assert_fails(&source, &format!("tenant|export|default|{file}"), "--force").await;
    assert_fails(&source, "tenant|export|system|-", "cannot be moved").await;
    assert_fails(&source, &format!("tenant|import|{file}"), "is not empty").await;

    let mut target = source.start_beside(2).await?;
    let printed = run(&target, &format!("tenant|import|{file}|--reason|moving house")).await.done();
    assert!(printed.contains("new secret of webhook hook"), "{printed}");
    assert!(run(&target, "audit|tail|--command|ImportRecords").await.done().contains("moving house"));
    target.agreed_hash().await?;
    target.terminate(1).await?;
    target.restart(1).await?;
    assert_eq!(content(&target, "default").await, exported);

    let allowed = "user:ann|read user:cat|read user:dan|read user:max|view".split(' ').map(|asked| (asked, 0));
    let denied = "user:eve|read user:bob|view user:locked|view user:left|view".split(' ').map(|asked| (asked, 1));
    for (asked, status) in allowed.chain(denied) {
        assert_eq!(run(&target, &format!("check|{asked}|doc:a")).await.status, Some(status), "{asked}");
    }
    assert_fails(&target, "--as|user:olga|request|create|cool|--reason|again", "cool").await;
    assert_fails(&target, "--as|user:lena|review|approve|stale", "already cancelled").await;
    assert_fails(&target, "grant|user:max|payer|doc:a", "apart").await;
    // An export has no history of its roles.
    let approved = run(&target, "--as|user:leo|review|approve|half").await;
    assert!(approved.status == Some(0) && approved.stderr.contains("may have changed"), "{approved:?}");
    assert_eq!(run(&target, "check|user:olga|own|doc:a").await.status, Some(0));
    run(&target, "relationship|delete|group:oncall#member@user:olga").await.done();
    assert_eq!(run(&target, "check|user:olga|own|doc:a").await.status, Some(1), "the entitlement is strict");
    run(&target, "access-review|complete|q3").await.done();
    assert!(run(&target, "grants|get|left|-o|json").await.done().contains("STATE_REVOKED"));
    source.finish()?;
    target.finish()
}

fn sha256(text: &str) -> Vec<u8> {
    ring::digest::digest(&ring::digest::SHA256, text.as_bytes()).as_ref().to_vec()
}

/// Writes an export with other records, and a trailer that matches them.
fn write_edited(path: &str, header: &str, records: &[String]) -> anyhow::Result<()> {
    let (mut counts, text) = (std::collections::BTreeMap::<String, u64>::new(), records.join("\n") + "\n");
    for record in records {
        *counts
            .entry(serde_json::from_str::<Value>(record)?["type"].as_str().unwrap_or_default().to_owned())
            .or_default() += 1;
    }
    let sha256 = sha256(&text).iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    let trailer = serde_json::json!({ "end": true, "records": records.len(), "counts": counts, "sha256": sha256 });
    Ok(std::fs::write(path, format!("{header}\n{text}{trailer}\n"))?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_or_interrupted_import_allows_nothing() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let (cluster, file) = populated(folder.path()).await?;
    let (text, bad) = (std::fs::read_to_string(&file)?, format!("{file}.bad"));
    let lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let (header, records) = (&lines[0], &lines[1..lines.len() - 1]);
    let import_bad = format!("tenant|import|{bad}|--name|copy");
    for (damaged, words) in [
        (text[..text.len() - 30].to_owned(), "truncated"),
        (lines[..lines.len() - 1].join("\n"), "truncated"),
        (text.replace("banned@user:eve", "banned@user:eva"), "checksum"),
        (text.replace(r#""version":1"#, r#""version":2"#), "version 2"),
        (text.replacen("default", "other", 1), "--name"),
        (text.replace(r#""until""#, r#""untill""#), "`until`"),
        (text.repeat(2), "follows the trailer"),
    ] {
        std::fs::write(&bad, damaged)?;
        assert_fails(&cluster, &import_bad, words).await;
    }
    assert_fails(&cluster, &import_bad, &format!("nothing was written, because `{bad}` cannot be imported: ")).await;
    assert_fails(&cluster, "tenant|get|copy", "does not exist").await;

    // A valid checksum does not make the content trusted.
    for (old, new, words) in [
        ("doc:a#banned@user:eve", "doc:a#unknown@user:eve", "unknown"),
        (r#""subject":"user:locked","role":"viewer""#, r#""subject":"user:locked","role":"root""#, "state contradicts"),
        (r#""subject":"user:locked","role":"viewer""#, r#""subject":"user:locked","role":"payer""#, "reviewed grants"),
        (r#""until":"2100"#, r#""until":"2099"#, "contract"),
        (r#""approvals":2"#, r#""approvals":0"#, "approval rule"),
    ] {
        assert!(text.contains(old), "{old}");
        write_edited(&bad, header, &records.iter().map(|record| record.replace(old, new)).collect::<Vec<_>>())?;
        assert_fails(&cluster, &import_bad, words).await;
        assert_fails(&cluster, &format!("tenant|import|{file}|--name|copy"), "other content").await;
        run(&cluster, "tenant|delete|copy").await.done();
    }

    // The import stops before the relationship that bans Eve.
    let sent = records.iter().take_while(|record| !record.contains("#banned@")).cloned();
    let early: Vec<String> =
        sent.chain(records.iter().filter(|record| record.contains("reader@user:eve")).cloned()).collect();
    let begin =
        v1::ImportTenantRequest { id: "part".to_owned(), checksum: vec![0; 32], total_records: 999, ..<_>::default() };
    cluster.client(1).import_tenant(begin.clone()).await?;
    let partial = cluster.client(1).import_tenant(v1::ImportTenantRequest { records: early, ..begin }).await?;
    let at = format!("check|user:eve|read|doc:a|--at|{}", partial.position.unwrap_or_default().token);
    for line in [
        "check|user:eve|read|doc:a",
        &at,
        "lookup|resources|user:eve|read|doc",
        "lock|remove|stolen",
        "tenant|export|part|-",
    ] {
        assert_fails(&cluster, &format!("--tenant|part|{line}"), "incomplete").await;
    }

    // The same file continues an interrupted import, also after an editor on Windows has saved it.
    let checksum = sha256(&(records.join("\n") + "\n"));
    let begin = v1::ImportTenantRequest {
        id: "copy".to_owned(),
        checksum,
        total_records: records.len() as u64,
        ..<_>::default()
    };
    cluster.client(1).import_tenant(begin.clone()).await?;
    cluster.client(1).import_tenant(v1::ImportTenantRequest { records: records[..14].to_vec(), ..begin }).await?;
    std::fs::write(&bad, format!("\u{feff}{}", text.replace('\n', "\r\n")))?;
    let ran = run(&cluster, &import_bad).await;
    assert!(ran.status == Some(0) && ran.stderr.contains("after record 14"), "{ran:?}");
    assert_eq!(content(&cluster, "copy").await, lines[1..]);
    cluster.finish()
}
