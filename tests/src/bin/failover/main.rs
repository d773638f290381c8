//! Measures how clients fail over, and tests the examples for stock gRPC clients.
//!
//! `cargo xtask failover` and `cargo xtask interop stock-clients` build the Python and Go programs into FOLDER and run this.

mod examples;
mod faults;
mod load;

use std::path::{Path, PathBuf};

use anyhow::bail;
use tokio::process::Command;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["bench", folder, names @ ..] => faults::measure(&Programs::new(folder)?, names).await,
        ["examples", folder] => examples::run(&Programs::new(folder)?).await,
        _ => bail!("usage: failover bench FOLDER [FAULT...], or failover examples FOLDER"),
    }
}

/// The programs that `tests/interop/failover/build.sh` has built.
struct Programs {
    folder: PathBuf,
}

impl Programs {
    fn new(folder: &str) -> anyhow::Result<Self> {
        Ok(Self { folder: std::path::absolute(folder)? })
    }

    fn service_config(&self) -> PathBuf {
        self.folder.join("build/examples/service-config.json")
    }

    fn python(&self, script: &str) -> Command {
        let mut command = isolated(&self.folder.join("python/bin/python"));
        command.arg(self.folder.join("build/examples/python").join(script));
        command
    }

    fn go(&self, program: &str) -> Command {
        isolated(&self.folder.join("build").join(program))
    }
}

/// Prepares a program without the caller's environment, in which gRPC would look for a proxy.
fn isolated(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().kill_on_drop(true);
    command
}
