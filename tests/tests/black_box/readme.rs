//! Runs the commands of `README.md` and `docs/start/quickstart.md` against `portcullis dev`.
//!
//! Every `sh` block runs, except those that call cargo; xtask's tests check that their commands exist. A command must succeed,
//! unless it ends with the comment `# ALLOW` or `# DENY`, which states its decision.

mod example;

use std::io::Write as _;
use std::process::Stdio;

use anyhow::{Context, ensure};
use portcullis_tests::dev::Dev;
use portcullis_tests::{binary, schedule};
use tokio::process::Command;

use crate::doc_walkthroughs::Page;

const QUICKSTART: &str = include_str!("../../../docs/start/quickstart.md");
/// The client addresses of `portcullis dev` without `--base-port`.
const DOCUMENTED_ADDRESSES: [&str; 3] = ["127.0.0.1:8620", "127.0.0.1:8630", "127.0.0.1:8640"];

/// `expect WORD STATUS COMMAND…` fails unless the command prints the word and exits with the status.
const PRELUDE: &str = r#"set -euxo pipefail
expect() {
    local word=$1 wanted=$2 status=0 printed; shift 2
    printed=$("$@") || status=$?
    [[ $status == "$wanted" && $printed == *"$word"* ]]
}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_of_the_http_guides_work() -> anyhow::Result<()> {
    let dev = Dev::start(&["--nodes", "1"]).await?;
    run_shell_blocks(&dev, &Page::read("docs/integrate/http-api.md")?.text, 0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_and_programs_of_the_quickstart_work() -> anyhow::Result<()> {
    let dev = Dev::start(&[]).await?;
    // A reader goes on to the quickstart with the README's cluster.
    run_shell_blocks(&dev, &Page::read("README.md")?.text, 2).await?;
    run_shell_blocks(&dev, &Page::read("docs/start/quickstart.md")?.text, 8).await?;

    let compiled = include_str!("readme/example.rs").replace("pub(crate) ", "");
    assert_eq!(blocks(QUICKSTART, "rust"), [compiled.trim_end()], "the example differs from the code that is tested");
    let endpoints: Vec<&str> = dev.nodes.iter().map(|node| node.client.as_str()).collect();
    assert!(example::may_view(&endpoints, "alice", "plan").await?);
    assert!(!example::may_view(&endpoints, "mallory", "plan").await?);
    drop(dev);

    if let Some(python) = interop_python("docs/start/quickstart.md")? {
        let dev = Dev::start(&[]).await?;
        let program = with_addresses_of(&dev, &blocks(QUICKSTART, "python").concat());
        let output = Command::new(python).arg("-c").arg(program).output().await?;
        assert_eq!(output.stdout, b"PERMISSIONSHIP_HAS_PERMISSION\nPERMISSIONSHIP_NO_PERMISSION\n", "{output:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_demo_passes_outside_the_checkout_and_leaves_nothing_behind() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let folder = tempfile::tempdir()?;
    let mut demo = Command::new(binary::portcullis()?);
    demo.args(["demo", "--grants", "1000", "--revocations", "10"]).current_dir(folder.path()).stdin(Stdio::null());
    // The demo must ignore settings that are meant for another cluster.
    demo.env("TMPDIR", folder.path()).env("PORTCULLIS_TENANT", "other").env("PORTCULLIS_TLS", "true");
    let output = demo.output().await?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    for part in [
        "ap-southeast",
        "now refuses to answer",
        "killed the leader",
        "no node allowed the access",
        "Every node denies",
        "without the other regions",
        "was changed",
    ] {
        assert!(printed.contains(part), "`{part}` is missing from: {printed}");
    }
    assert_eq!(folder.path().read_dir()?.count(), 0);
    Ok(())
}

/// Returns the Python interpreter with SpiceDB's client, which `cargo xtask interop` provides, or reports that there is none.
pub(crate) fn interop_python(document: &str) -> anyhow::Result<Option<String>> {
    let python = std::env::var("PORTCULLIS_INTEROP_PYTHON").ok();
    if python.is_none() {
        // The test harness would hide `eprintln!`.
        writeln!(
            std::io::stderr(),
            "NOTE: `cargo xtask interop authzed-python` runs the Python example of {document}"
        )?;
    }
    Ok(python)
}

/// Runs the `sh` blocks of a document, which must state at least `decisions_min` decisions, in one shell.
async fn run_shell_blocks(dev: &Dev, document: &str, decisions_min: usize) -> anyhow::Result<()> {
    let runnable = blocks(document, "sh").into_iter().filter(|block| !block.starts_with("cargo "));
    let lines: Vec<String> = runnable.flat_map(str::lines).map(|line| shell_line(line, dev)).collect();
    let decisions = lines.iter().filter(|line| line.starts_with("expect ")).count();
    ensure!(decisions >= decisions_min, "the document states only {decisions} decisions");

    let binary = binary::portcullis()?;
    let path = format!("{}:{}", binary.parent().context("the binary has no folder")?.display(), std::env::var("PATH")?);
    let mut shell = Command::new("bash");
    shell.arg("-c").arg(with_addresses_of(dev, &format!("{PRELUDE}{}", lines.join("\n"))));
    shell.env_clear().env("PATH", path).env("PORTCULLIS_ENDPOINT", &dev.nodes[0].client);
    let output = shell.current_dir(dev.folder()).stdin(Stdio::null()).output().await?;
    ensure!(output.status.success(), "the last command failed:\n{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn shell_line(line: &str, dev: &Dev) -> String {
    match line.split_once(" # ").map_or((line, ""), |(command, comment)| (command.trim_end(), comment)) {
        (command, "ALLOW") => format!("expect ALLOW 0 {command}"),
        (command, "DENY") => format!("expect DENY 1 {command}"),
        // The test has started the cluster.
        ("portcullis dev", _) => String::new(),
        ("kill -9 PID", _) => format!("kill -9 {}", dev.nodes[0].pid),
        _ => line.to_owned(),
    }
}

fn with_addresses_of(dev: &Dev, text: &str) -> String {
    let addresses = DOCUMENTED_ADDRESSES.iter().zip(&dev.nodes);
    let text = text.replace("127.0.0.1:8622", &dev.nodes[0].http);
    addresses.fold(text, |text, (documented, node)| text.replace(documented, &node.client))
}

/// Returns the contents of the fenced blocks of one language.
fn blocks<'a>(document: &'a str, language: &str) -> Vec<&'a str> {
    let fenced = document.split("\n```").skip(1).step_by(2);
    fenced.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}
