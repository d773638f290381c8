//! Runs the commands of "Creating a cluster" in `docs/operate/security.md` verbatim. Each machine is a network namespace if
//! those can be created, and a loopback address otherwise.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use nix::sched::{CloneFlags, setns};
use portcullis_client::{Client, Credential, Error, Options, TrustBundle, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{binary, schedule, wait};

use crate::checks::views;
use crate::readme::interop_python;

const GUIDE: &str = include_str!("../../../docs/operate/security.md");
const MACHINES: [u8; 3] = [1, 2, 3];
/// The network prefix in the document, and its replacement without namespaces.
const NETWORK: &str = "10.77.0.";
const LOOPBACK: &str = "127.77.0.";

/// A code block of the document.
#[derive(Debug)]
struct Block<'a> {
    language: &'a str,
    machine: u8,
    /// Whether the block keeps running while later ones run.
    serves: bool,
    text: &'a str,
}

fn blocks<'a>(text: &'a str) -> Vec<Block<'a>> {
    let block = |fenced: &'a str| {
        let (head, text) = fenced.split_once('\n')?;
        let mut words = head.split(' ');
        let language = words.next()?;
        let machine = words.next()?.strip_prefix("machine-")?.parse().ok()?;
        Some(Block { language, machine, serves: words.next().is_some(), text })
    };
    // Every other piece lies between two fences.
    let fenced = text.split("\n```").skip(1).step_by(2);
    fenced.map(|fenced| block(fenced).expect("a block names its machine")).collect()
}

/// Three machines that reach each other.
struct Machines {
    /// The prefix of the namespace names; `None` without namespaces.
    prefix: Option<String>,
    services: Vec<Child>,
}

fn ip(args: &str) -> bool {
    let ran = Command::new("ip").args(args.split(' ')).stderr(Stdio::null()).status();
    ran.is_ok_and(|status| status.success())
}

impl Machines {
    fn new() -> Self {
        let prefix = format!("pcl-walk-{}-", std::process::id());
        let mut machines = Self { prefix: Some(prefix.clone()), services: Vec::new() };
        let bridge = format!("{prefix}0");
        let made = ip(&format!("netns add {bridge}"))
            && ip(&format!("-n {bridge} link add br0 type bridge"))
            && ip(&format!("-n {bridge} link set br0 up"))
            && MACHINES.iter().all(|nth| {
                let name = format!("{prefix}{nth}");
                ip(&format!("netns add {name}"))
                    && ip(&format!("-n {bridge} link add p{nth} type veth peer name eth0 netns {name}"))
                    && ip(&format!("-n {bridge} link set p{nth} master br0 up"))
                    && ip(&format!("-n {name} addr add {NETWORK}{nth}/24 dev eth0"))
                    && ip(&format!("-n {name} link set eth0 up"))
                    && ip(&format!("-n {name} link set lo up"))
            });
        if !made {
            machines.delete();
            machines.prefix = None;
        }
        machines
    }

    fn delete(&self) {
        for nth in self.prefix.iter().flat_map(|_| 0..=3) {
            ip(&format!("netns delete {}{nth}", self.prefix.as_deref().unwrap_or_default()));
        }
    }

    /// Returns a command that runs a program on a machine.
    fn command(&self, machine: u8, program: &str) -> Command {
        let Some(prefix) = &self.prefix else { return Command::new(program) };
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &format!("{prefix}{machine}"), program]);
        command
    }

    /// Replaces the addresses in `text` with the machines' actual addresses.
    fn addressed(&self, text: &str) -> String {
        if self.prefix.is_some() { text.to_owned() } else { text.replace(NETWORK, LOOPBACK) }
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for service in &mut self.services {
            // The process may have exited already.
            let _ = service.kill().and_then(|()| service.wait());
        }
        self.delete();
    }
}

/// Runs a shell block in a folder. Its exported variables carry over to the machine's next block.
fn run(machines: &mut Machines, folder: &Path, block: &Block<'_>) -> anyhow::Result<()> {
    let exports = folder.join(format!("exports-{}", block.machine));
    let (text, exports) = (machines.addressed(block.text), exports.display());
    let (before, after) =
        if block.serves { ("exec ", String::new()) } else { ("", format!("\nexport -p > {exports}")) };
    let script = format!("set -e\nif [ -e {exports} ]; then . {exports}; fi\n{before}{}{after}\n", text.trim());
    let mut command = machines.command(block.machine, "bash");
    let path = std::env::var("PATH").unwrap_or_default();
    let binaries = binary::portcullis()?.parent().map_or_default(|folder| folder.display().to_string());
    command.args(["-c", &script]).current_dir(folder).env("PATH", format!("{binaries}:{path}")).stdin(Stdio::null());
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("PORTCULLIS_")) {
        command.env_remove(name);
    }
    if block.serves {
        let log = File::create(folder.join(format!("log-{}", block.machine)))?;
        machines.services.push(command.stdout(Stdio::null()).stderr(log).spawn()?);
        return Ok(());
    }
    let ran = command.output()?;
    let output = format!("{}{}", String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    ensure!(ran.status.success(), "machine {} ended with {}:\n{script}\n{output}", block.machine, ran.status);
    Ok(())
}

/// Runs a block of Python with this interpreter.
fn run_python(machines: &Machines, folder: &Path, block: &Block<'_>, python: &str) -> anyhow::Result<()> {
    let mut command = machines.command(block.machine, python);
    let ran = command.args(["-c", &machines.addressed(block.text)]).current_dir(folder).output()?;
    let output = String::from_utf8_lossy(&ran.stdout);
    ensure!(output.trim() == "PERMISSIONSHIP_HAS_PERMISSION", "{output}{}", String::from_utf8_lossy(&ran.stderr));
    Ok(())
}

/// Sends a check to a node from the third machine, as the document describes for Rust programs.
fn run_rust(machines: &Machines, folder: &Path, node: u8) -> anyhow::Result<Result<v1::Decision, Error>> {
    let read = |name: &str| std::fs::read_to_string(folder.join(name));
    let (trust, credential) = (TrustBundle::Authorities(read("ca.crt")?), Credential::new(read("web.key")?.trim()));
    let options = Options::new([machines.addressed(&format!("{NETWORK}{node}:8620"))]);
    let namespace = machines.prefix.as_ref().map(|prefix| File::open(format!("/run/netns/{prefix}3"))).transpose()?;
    // `setns` affects only the calling thread.
    let asking = std::thread::spawn(move || {
        namespace.map(|namespace| setns(namespace, CloneFlags::CLONE_NEWNET)).transpose()?;
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let client = Client::new(Options { trust: Some(trust), credential: Some(credential), ..options })?;
            Ok(client.check(views("alice", "plan")).await.map(|answer| answer.decision()))
        })
    });
    asking.join().expect("it returns its errors")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secured_cluster_walkthrough_works() -> anyhow::Result<()> {
    let _machine = schedule::shared().await;
    let (mut machines, folder) = (Machines::new(), tempfile::tempdir()?);
    let (_, rest) = GUIDE.split_once("\n## Creating a cluster\n").context("the guide has no walkthrough")?;
    let blocks = blocks(rest.split_once("\n## ").map_or(rest, |(section, _)| section));
    ensure!(blocks.len() >= 10, "the document has fewer blocks than expected");
    for block in &blocks {
        if block.language == "python" {
            assert_eq!(run_rust(&machines, folder.path(), block.machine)??, v1::Decision::Allow);
            if let Some(python) = interop_python("docs/operate/security.md")? {
                run_python(&machines, folder.path(), block, &python)?;
            }
            continue;
        }
        run(&mut machines, folder.path(), block)?;
        if block.serves {
            let log = folder.path().join(format!("log-{}", block.machine));
            wait::until_true("a node to serve", WAIT_TIMEOUT, async || {
                Ok(std::fs::read_to_string(&log)?.contains("\"serving\""))
            })
            .await
            .with_context(|| std::fs::read_to_string(&log).unwrap_or_default())?;
        }
    }
    for node in MACHINES {
        assert_eq!(run_rust(&machines, folder.path(), node)?.unwrap_err().reason(), "UNAUTHENTICATED");
    }
    Ok(())
}
