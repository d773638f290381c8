//! The parts of the demo that run commands in a shell and show their output.

use std::time::Duration;

use anyhow::Context;
use portcullis_client::v1;
use tokio::process::Command;

use crate::cluster::{Cluster, remove_settings};

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Each command, and a text that its output must contain.
const ELEVATION: &[(&str, &str)] = &[
    ("portcullis role create night-operator --permission server#restart", "night-operator"),
    ("portcullis relationship create group:oncall#member@user:olga group:leads#member@user:lena", "2"),
    (
        "portcullis entitlement create night --role night-operator --scope server:db1 --who group:oncall#member \
         --max 1h --approve '1 of group:leads#member' --strict",
        "night",
    ),
    ("portcullis --as user:olga request create night --for 20m --reason 'db1 does not answer' --id olga-1", "PENDING"),
    ("portcullis check user:olga restart server:db1", "DENY"),
    ("portcullis --as user:lena review approve olga-1", "APPROVED"),
    ("portcullis check user:olga restart server:db1", "ALLOW"),
    ("portcullis --as user:olga relinquish olga-1", "RELINQUISHED"),
    ("portcullis request get olga-1", "approved by user:lena"),
];

const AUDIT: &[(&str, &str)] = &[
    ("portcullis audit export --out log.jsonl", "leaves"),
    ("portcullis audit verify log.jsonl --key \"$(portcullis audit keys)\"", "intact"),
    ("sed 's/user:olga/user:olgb/' log.jsonl > forged.jsonl; cmp log.jsonl forged.jsonl", "differ"),
    ("portcullis audit verify forged.jsonl --key \"$(portcullis audit keys)\"", "was changed"),
];

/// Requests, approves, uses and relinquishes a role. Returns whether each step worked and every node denies at the end.
pub(super) async fn elevation(cluster: &Cluster) -> anyhow::Result<bool> {
    say!("\nJust-in-time access: request a role, approve it, use it and relinquish it.");
    if !play(&cluster.endpoints(), ELEVATION).await? {
        return Ok(false);
    }
    let item = v1::CheckItem {
        subject: "user:olga".to_owned(),
        permission: "restart".to_owned(),
        resource: "server:db1".to_owned(),
        ..Default::default()
    };
    for (node, client) in cluster.clients(CHECK_TIMEOUT)? {
        let response = client.check(v1::CheckRequest { item: Some(item.clone()), ..Default::default() }).await?;
        if response.decision() != v1::Decision::Deny {
            say!("FAILED: node {node} does not deny the access.");
            return Ok(false);
        }
    }
    say!("Every node denies the access again.");
    Ok(true)
}

/// Verifies the exported audit log, and a copy in which one letter is changed. Returns whether only the copy was rejected.
pub(super) async fn audit(cluster: &Cluster) -> anyhow::Result<bool> {
    say!("\nThe audit log: export it, verify it, and detect a forged copy.");
    play(&cluster.endpoints(), AUDIT).await
}

/// Runs commands in an empty folder, and returns whether each printed the expected text.
pub(super) async fn play(endpoints: &[&str], commands: &[(&str, &str)]) -> anyhow::Result<bool> {
    let folder = tempfile::tempdir()?;
    for (command, expected) in commands {
        say!("$ {command}");
        let mut shell = Command::new("sh");
        // The function finds this binary whatever its name, and whether or not it is on the path.
        shell.arg("-c").arg(format!("binary=$1; portcullis() {{ \"$binary\" \"$@\"; }}; exec 2>&1; {command}"));
        shell.arg("sh").arg(std::env::current_exe()?).current_dir(folder.path()).kill_on_drop(true);
        remove_settings(&mut shell);
        // The expected texts of `cmp` are English.
        shell.env("LC_ALL", "C").env("PORTCULLIS_ENDPOINT", endpoints.join(","));
        let output = shell.output().await.context("cannot start `sh`")?;
        let printed = String::from_utf8_lossy(&output.stdout);
        say!("{}", printed.trim_end());
        if !printed.contains(expected) {
            say!("FAILED: the output should contain `{expected}`.");
            return Ok(false);
        }
    }
    Ok(true)
}
