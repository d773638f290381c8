//! `model`: the exhaustive check of the lease protocol, with all rules in place and with each rule broken.

use anyhow::Result;

use crate::cargo::Cargo;
use crate::subprocess;

/// The name of the test executable.
pub(crate) const TARGET: &str = "model";

/// The files and folders that determine the result: the model, the code that it runs, and how both are compiled.
pub(crate) const INPUTS: &[&str] =
    &["crates/base/lease/", "crates/base/fault/", "Cargo.toml", "Cargo.lock", "rust-toolchain.toml", ".cargo/"];

/// Runs the check. `args` may be `--deep` for larger bounds, and parts of the names of slices and of broken rules.
pub(crate) fn run(cargo: &Cargo, args: &[&str]) -> Result<()> {
    let mut command = cargo.workspace_command("test");
    command.args(["--test", TARGET, "--"]).args(args);
    subprocess::finish(command)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace;

    #[test]
    fn the_inputs_include_every_workspace_crate_that_the_model_uses() {
        for folder in INPUTS.iter().filter(|input| input.starts_with("crates/")) {
            let manifest = std::fs::read_to_string(workspace::root().join(folder).join("Cargo.toml")).unwrap();
            for name in manifest.lines().filter_map(|line| line.strip_prefix("portcullis-")?.split(['.', ' ']).next()) {
                assert!(INPUTS.contains(&format!("crates/base/{name}/").as_str()), "add `{name}` to INPUTS");
            }
        }
    }
}
