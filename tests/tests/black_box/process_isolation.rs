//! A node's files and memory are private to its operating system user.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::unistd::geteuid;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, binary, wait};

use crate::checks::{make_viewer, may_view};
use crate::shell::run_in;

/// The id of the unprivileged user `nobody` on Linux.
const NOBODY: u32 = 65_534;

/// Returns a folder and all paths below it.
fn all_below(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = vec![folder.to_owned()];
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(all_below(&path)?);
        } else {
            found.push(path);
        }
    }
    Ok(found)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_node_are_accessible_only_to_its_user() -> anyhow::Result<()> {
    let cluster = Cluster::start_with_tls(1).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    let all = all_below(&cluster.node(1).data_dir)?;
    let named = |name: &str| all.iter().any(|path| path.ends_with(name));
    assert!(named("tls/papers.json") && named("log/entries/CURRENT") && named("log/ACKED"), "{all:?}");
    for path in &all {
        // A database may delete files meanwhile.
        let Ok(found) = fs::metadata(path) else { continue };
        let mode = found.permissions().mode();
        assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
    }
    cluster.finish()
}

/// A node outside any cluster, killed on drop.
struct Alone(Child);

impl Drop for Alone {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A process's `/proc` files belong to its user, or to root if the process is not dumpable.
#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_a_node_are_in_no_core_dump() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let data = folder.path().join("data");
    let user = if geteuid().is_root() { NOBODY } else { geteuid().as_raw() };
    if geteuid().is_root() {
        fs::set_permissions(folder.path(), Permissions::from_mode(0o755))?;
        fs::create_dir(&data)?;
        fs::set_permissions(&data, Permissions::from_mode(0o700))?;
        chown(&data, Some(NOBODY), None)?;
    }
    let mut command = Command::new(binary::copy_to(folder.path())?);
    command.env("LD_LIBRARY_PATH", folder.path());
    command.args(["serve", "--tls", "--node-id", "1", "--data-dir"]).arg(&data);
    command.args(["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"]);
    command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).uid(user);
    let node = Alone(command.spawn()?);
    wait::until_true("the node to have keys", WAIT_TIMEOUT, async || Ok(data.join("tls/papers.json").exists())).await?;

    let process = PathBuf::from(format!("/proc/{}", node.0.id()));
    assert_eq!(fs::metadata(process.join("mem"))?.uid(), 0, "others of its user can read the node's memory");
    let limits = fs::read_to_string(process.join("limits"))?;
    let dumps = limits.lines().find(|line| line.starts_with("Max core file size")).unwrap_or_default();
    assert_eq!(dumps.split_whitespace().nth(4), Some("0"), "{dumps}");
    let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap_or_default();
    let files: Vec<_> = files.split_whitespace().collect();
    assert_eq!(files[3], files[4], "a node opens as many files as it may");
    // Every user can see the command line.
    let text = fs::read_to_string(process.join("cmdline"))?;
    assert!(!text.contains("pclj_"), "{text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_folder_that_others_can_write_to_is_refused() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let data = cluster.node(1).data_dir.clone();
    cluster.kill(1)?;
    fs::set_permissions(&data, Permissions::from_mode(0o777))?;
    let path = data.display().to_string();
    let flags = ["serve", "--node-id", "1", "--data-dir", &path, "--listen", "127.0.0.1:0"];
    run_in(&[], &flags).await?.assert_refused(&["others can write", &format!("`chmod 700 {path}`")]);

    fs::set_permissions(&data, Permissions::from_mode(0o755))?;
    cluster.restart(1).await?;
    assert!(cluster.node(1).log().contains("others can read the data folder"));

    // What Kubernetes does to a volume with `fsGroup`.
    cluster.kill(1)?;
    fs::create_dir(data.join("lost+found"))?;
    for path in all_below(&data)? {
        fs::set_permissions(&path, Permissions::from_mode(if path.is_dir() { 0o2770 } else { 0o660 }))?;
    }
    cluster.restart(1).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.finish()
}
