//! `portcullis exec`, run by a job that has a token and no rights.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::Context;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, binary, wait};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::callers::key_of;
use crate::credentials::{Issuer, write};
use crate::shell::{run_by, run_in};

/// Has a background process that ignores SIGTERM and holds standard output open.
const STUBBORN: &str = "(trap '' TERM; echo $PORTCULLIS_GRANT_ID; exec sleep 600) & wait";

struct Fixture {
    cluster: Cluster,
    root: String,
    token_file: PathBuf,
}

struct Job {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Fixture {
    async fn admin(&self, line: &str) -> anyhow::Result<String> {
        let output = run_by(&self.cluster, &self.root, &line.split(' ').collect::<Vec<_>>()).await?;
        assert_eq!(output.status, Some(0), "{output:?}");
        Ok(output.stdout)
    }

    async fn until_listed(&self, line: &str, row: [&str; 2]) -> anyhow::Result<()> {
        let is_row = |line: &str| row.iter().all(|word| line.split_whitespace().any(|found| found == *word));
        wait::until_true(&row.join(" "), WAIT_TIMEOUT, async || Ok(self.admin(line).await?.lines().any(is_row))).await
    }

    fn exec(&self, entitlement: &str, id: &str, command: &[&str]) -> anyhow::Result<Job> {
        let mut exec = Command::new(binary::portcullis()?);
        exec.args(["exec", entitlement, "--id", id, "--reason=test", "--keep-alive=4s", "--grace=100ms"]);
        exec.arg("--endpoint").arg(&self.cluster.node(1).client_address);
        exec.arg("--ca-file").arg(self.cluster.authorities(1)).arg("--api-key-file").arg(&self.token_file);
        exec.arg("--").args(command).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = exec.kill_on_drop(true).spawn()?;
        Ok(Job { output: BufReader::new(process.stdout.take().context("it is piped")?), process })
    }

    /// Starts [`STUBBORN`], and waits until it runs.
    async fn running(&self, id: &str) -> anyhow::Result<Job> {
        let (mut job, mut line) = (self.exec("free", id, &["sh", "-c", STUBBORN])?, String::new());
        timeout(WAIT_TIMEOUT, job.output.read_line(&mut line)).await??;
        assert_eq!(line.trim(), id);
        Ok(job)
    }
}

impl Job {
    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(kill(Pid::from_raw(self.process.id().context("it has ended")?.try_into()?), signal)?)
    }

    /// Waits until `exec` and every process of its command have closed their output.
    async fn ends(mut self, status: Option<i32>, prints: &str, says: &str) -> anyhow::Result<()> {
        let mut printed = String::new();
        timeout(WAIT_TIMEOUT, self.output.read_to_string(&mut printed)).await.context("the command still runs")??;
        let ended = self.process.wait_with_output().await?;
        let said = String::from_utf8(ended.stderr)?;
        assert!(
            ended.status.code() == status && printed == prints && said.contains(says),
            "{}: {printed}{said}",
            ended.status
        );
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_runs_only_while_its_grant_is_in_effect() -> anyhow::Result<()> {
    let (folder, issuer) = (tempfile::tempdir()?, Issuer::new(1));
    let callers = write(folder.path(), "callers.toml", &issuer.trusted(folder.path())?)?;
    let cluster = Cluster::start_authenticated(1, &["--callers-file", &callers]).await?;
    let root = key_of(cluster.client(1), "user:root").await?.key;
    let token = |lasting_s| write(folder.path(), "token", &issuer.token(lasting_s, &json!({ "sub": "job" })));
    let mut world = Fixture { cluster, root, token_file: token(600)?.into() };
    world.admin("role create deployer --permission service#deploy").await?;
    let entitlement = "--role=deployer --scope=service:shop --who=user:job --max=1h";
    world.admin(&format!("entitlement create free {entitlement}")).await?;
    let reviewed = format!("entitlement create reviewed {entitlement}");
    let reviewed: Vec<&str> = reviewed.split(' ').chain(["--approve=1 of user:root"]).collect();
    run_by(&world.cluster, &world.root, &reviewed).await?.done();

    let [approved, denied, withdrawn, orphan] = ["approved", "denied", "withdrawn", "orphan"]
        .map(|id| world.exec("reviewed", id, &["sh", "-c", "echo ran; exit 7"]));
    for id in ["approved", "denied", "withdrawn", "orphan"] {
        world.until_listed("request list", [id, "PENDING"]).await?;
    }
    let (withdrawn, mut orphan) = (withdrawn?, orphan?);
    orphan.process.kill().await?;
    withdrawn.signal(Signal::SIGTERM)?;
    for line in ["review approve approved", "review approve orphan", "review deny denied"] {
        world.admin(line).await?;
    }
    approved?.ends(Some(7), "ran\n", "waiting for approval").await?;
    denied?.ends(Some(125), "", "is DENIED").await?;
    withdrawn.ends(Some(143), "", "").await?;
    world.until_listed("request list", ["withdrawn", "WITHDRAWN"]).await?;
    world.exec("free", "missing", &["/no/such/command"])?.ends(Some(127), "", "cannot run").await?;

    // This job outlives its first token and several keep-alive intervals.
    token(3)?;
    let lasting = world.running("lasting").await?;
    token(600)?;
    let (revoked, terminated, killed) =
        (world.running("revoked").await?, world.running("term").await?, world.running("killed").await?);
    world.admin("revoke revoked --reason=rollback").await?;
    revoked.ends(Some(125), "", "stopped: grant `revoked`").await?;
    terminated.signal(Signal::SIGTERM)?;
    terminated.ends(Some(143), "", "").await?;
    killed.signal(Signal::SIGKILL)?;
    killed.ends(None, "", "").await?;
    let ended = [["approved", "RELINQUISHED"], ["missing", "RELINQUISHED"], ["term", "RELINQUISHED"]];
    for row in ended.into_iter().chain([["orphan", "LAPSED"], ["killed", "LAPSED"], ["lasting", "ACTIVE"]]) {
        world.until_listed("grants list", row).await?;
    }
    world.admin("lock add user:job --id=stolen --reason=test").await?;
    lasting.ends(Some(125), "", "the command was stopped").await?;
    world.admin("lock remove stolen").await?;

    let cut_off = world.running("cut-off").await?;
    world.cluster.kill(1)?;
    cut_off.ends(Some(125), "", "did not confirm grant `cut-off`").await?;
    world.cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guard_of_a_suspended_job_follows_the_end_of_the_grant() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.node(1).client_address.as_str();
    let run =
        async |line: &str| run_in(&[("PORTCULLIS_ENDPOINT", endpoint)], &line.split(' ').collect::<Vec<_>>()).await;
    run("role create deployer --permission service#deploy").await?.done();
    // Either end comes long before the hour that `exec` asks for.
    for (id, limit) in [("interval", "--max=2h --keep-alive=3s"), ("duration", "--min=1s --max=4s")] {
        run(&format!("entitlement create {id} --role=deployer --scope=service:{id} --who=user:job {limit}"))
            .await?
            .done();
        let mut exec = Command::new(binary::portcullis()?);
        exec.args([
            "--endpoint",
            endpoint,
            "--as=user:job",
            "exec",
            id,
            "--reason=test",
            "--keep-alive=1h",
            "--grace=100ms",
        ]);
        exec.args(["--", "sh", "-c", "echo $$; exec sleep 600"]).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut process = exec.stderr(Stdio::null()).kill_on_drop(true).spawn()?;
        let mut job = Job { output: BufReader::new(process.stdout.take().context("it is piped")?), process };
        let mut command = String::new();
        timeout(WAIT_TIMEOUT, job.output.read_line(&mut command)).await??;
        // `exec` passes the process group to the guard only after the command has started.
        run("grants list").await?.done();
        job.signal(Signal::SIGSTOP)?;
        // Its suspended parent cannot collect the command.
        let is_zombie =
            async || Ok(std::fs::read_to_string(format!("/proc/{}/stat", command.trim()))?.contains(") Z "));
        wait::until_true("the command to be stopped", WAIT_TIMEOUT, is_zombie).await?;
        job.signal(Signal::SIGCONT)?;
        assert_eq!(timeout(WAIT_TIMEOUT, job.process.wait()).await??.code(), Some(125));
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_follows_a_keep_alive_that_an_edit_shortens() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let endpoint = cluster.node(1).client_address.as_str();
    let run =
        async |line: &str| run_in(&[("PORTCULLIS_ENDPOINT", endpoint)], &line.split(' ').collect::<Vec<_>>()).await;
    run("role create deployer --permission service#deploy").await?.done();
    run("entitlement create e --role=deployer --scope=service:a --who=user:job --max=2h --on-narrow=clamp")
        .await?
        .done();
    let edit = async {
        let is_kept_alive = async || {
            let log = run("audit tail").await?.stdout;
            Ok(log.lines().filter(|line| line.contains("grant g1")).count() >= 2)
        };
        wait::until_true("the first keep-alive", WAIT_TIMEOUT, is_kept_alive).await?;
        run("entitlement edit e --keep-alive=3s").await
    };
    let (job, edit) =
        tokio::try_join!(run("--as=user:job exec e --id=g1 --reason=test --keep-alive=1h -- sleep 6"), edit)?;
    assert_eq!((edit.status, job.status), (Some(0), Some(0)), "{edit:?} {job:?}");
    cluster.finish()
}
