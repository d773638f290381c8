//! `test`: every check that must pass before a commit, fastest first. CI runs nothing else.
//!
//! It never writes to the tree: it formats nothing, and every cargo command is `--locked`. Binaries and tests come from a
//! single build with a single feature set.

mod executables;
mod options;
mod ruff;
mod steps;

use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail, ensure};

use crate::cargo::Cargo;
use crate::files::Scratch;
use crate::mirror::Mirror;
use crate::tree::{Finding, Tree};
use crate::{
    build, cache, deny, dist, files, jepsen, layering, model, previous_release, sdk, sim, subprocess, tidy, toolchain,
    workspace,
};
use executables::{BLACK_BOX, Executables};
use options::Options;
use steps::{Outcome, Steps};

/// Simulation seeds of the default run. From 50 seeds on, the simulation also requires that every failpoint was reached.
const SEEDS: &str = "60";
const SEEDS_FULL: &str = "300";
/// Generated histories of the default run, and how many seconds a full run generates them for.
const HISTORIES: &str = "24";
const HISTORIES_FULL_S: &str = "600";
/// Drawn topologies of the default run and of a full one.
const TOPOLOGIES: &str = "30";
const TOPOLOGIES_FULL: &str = "300";
/// Simulated clusters with shards of the default run and of a full one.
const SHARDED: &str = "10";
const SHARDED_FULL: &str = "100";

/// Runs the steps that the arguments select, prints a summary, and fails if any step failed.
pub(crate) fn run(checkout: &Path, args: &[&str]) -> Result<ExitCode> {
    let options = Options::parse(args)?;
    let mirror = options.mirror.then(|| Mirror::of(checkout)).transpose()?;
    let root = mirror.as_ref().map_or(checkout, |mirror| &mirror.root);
    let mut steps = Steps::default();
    if let Some(cargo) = steps.produce("setup", || Cargo::prepare(root)) {
        let run = Run { cargo: &cargo, checkout, options: &options };
        if options.black_box {
            run.black_box_only(&mut steps);
        } else {
            run.static_checks(&mut steps);
            run.tests(&mut steps);
        }
    }
    eprint!("{steps}");
    Ok(if steps.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Builds `portcullis` and the black-box tests, and prepares a run of those that match the filters.
pub(crate) fn black_box(cargo: &Cargo, filters: &[&str]) -> Result<Command> {
    Executables::build(cargo, cargo.root(), &["--bin", "portcullis", "--test", BLACK_BOX])?.black_box(filters)
}

struct Run<'a> {
    cargo: &'a Cargo,
    /// The git checkout. It differs from cargo's root when a mirror is built.
    checkout: &'a Path,
    options: &'a Options<'a>,
}

impl Run<'_> {
    /// Runs the checks that need no build. All of them run, because their findings are independent.
    fn static_checks(&self, steps: &mut Steps) {
        steps.check("format", || self.cargo.run(["fmt", "--all", "--check"]));
        steps.check("layering", || {
            no_findings(&layering::check(&workspace::metadata(self.checkout)?, &Tree::read(self.checkout)?)?)
        });
        steps.check("tidy", || no_findings(&tidy::check(&Tree::read(self.checkout)?)));
        steps.check("deny", || no_findings(&deny::check(self.checkout)?));
        steps.run("ruff", || ruff::check(self.checkout));
        steps.check("clippy", || clippy(self.cargo));
    }

    fn black_box_only(&self, steps: &mut Steps) {
        let filters = &self.options.filters;
        if let Some(built) = self.build(steps, &["--bin", "portcullis", "--test", BLACK_BOX]) {
            steps.check("black-box", || {
                built.require_match(filters)?;
                subprocess::finish(built.black_box(filters)?)
            });
        }
    }

    fn tests(&self, steps: &mut Steps) {
        let Some(built) = self.build(steps, &["--bins", "--tests"]) else { return };
        let Options { full, ref filters, .. } = *self.options;
        steps.check("unit", || {
            built.require_match(filters)?;
            built.run_unit_tests(filters)
        });
        steps.check("doctests", || self.doctests());
        steps.check("black-box", || subprocess::finish(built.black_box(filters)?));
        if !filters.is_empty() {
            return;
        }
        for package in &sdk::PACKAGES {
            steps.run(package.name, || self.package(package));
        }
        steps.run("model", || self.model(&built));
        steps.check("sim", || {
            subprocess::finish(sim::command(self.cargo, &["--seeds", if full { SEEDS_FULL } else { SEEDS }]))
        });
        steps.check("topologies", || {
            let seeds = if full { TOPOLOGIES_FULL } else { TOPOLOGIES };
            subprocess::finish(sim::command(self.cargo, &["--topologies", "--seeds", seeds]))
        });
        steps.check("shards", || {
            let seeds = if full { SHARDED_FULL } else { SHARDED };
            subprocess::finish(sim::command(self.cargo, &["--shards", "--seeds", seeds]))
        });
        steps.check("histories", || {
            let budget = if full { HISTORIES_FULL_S } else { "0" };
            subprocess::finish(sim::command(self.cargo, &["--histories", "--seeds", HISTORIES, "--budget", budget]))
        });
        steps.run("jepsen", || self.harness(&jepsen::DEFAULT, None));
        if full {
            steps.check("mutants", || subprocess::finish(sim::command(self.cargo, &["--mutants"])));
            steps.run("jepsen-5", || self.harness(&jepsen::FIVE_NODES, None));
            steps.run("json", || self.harness(&jepsen::JSON, None));
            steps.run("authzen", || self.harness(&jepsen::AUTHZEN, None));
            steps.run("openfga", || self.harness(&jepsen::OPENFGA, None));
            steps.run("bulk", || self.harness(&jepsen::BULK, None));
            steps.run("backup", || self.harness(&jepsen::BACKUP, None));
            steps.run("links", || self.harness(&jepsen::LINKS, None));
            steps.run("forwarding", || self.harness(&jepsen::SHARD, None));
            steps.run("ocean", || self.harness(&jepsen::OCEAN, None));
            steps.run("callers", || self.harness(&jepsen::SHARD_KEYS, None));
            steps.run("moves", || self.harness(&jepsen::MOVES, None));
            steps.run("regions", || self.harness(&jepsen::REGIONS, None));
            steps.run("operator", || self.harness(&jepsen::OPERATOR, None));
            steps.run("clocks", || self.harness(&jepsen::CLOCKS, None));
            steps.run("upgrade", || self.harness(&jepsen::UPGRADE, Some(&previous_release::binary(self.checkout)?)));
            self.release(steps, &built);
        }
    }

    fn build(&self, steps: &mut Steps, targets: &[&str]) -> Option<Executables> {
        steps.produce("build", || Executables::build(self.cargo, self.checkout, targets))
    }

    /// Libraries without examples set `doctest = false`, which `tidy` verifies. Cargo's `--doc` ignores that setting.
    fn doctests(&self) -> Result<()> {
        let metadata = workspace::metadata(self.checkout)?;
        if !metadata.workspace_packages().iter().flat_map(|package| &package.targets).any(|target| target.doctest) {
            eprintln!("no crate has documentation examples");
            return Ok(());
        }
        let mut command = self.cargo.workspace_command("test");
        command.args(["--doc", "--no-fail-fast", "--"]).args(&self.options.filters);
        subprocess::finish(command)
    }

    fn package(&self, package: &sdk::Package) -> Result<Outcome> {
        if !package.has_toolchain() {
            return Ok(Outcome::Skipped(format!("it needs {}", package.needs)));
        }
        package.run(self.cargo, self.checkout, "check.sh").map(|_| Outcome::Passed)
    }

    fn model(&self, built: &Executables) -> Result<Outcome> {
        let passed = cache::root()?.join("model").join(model::inputs_hash(&Tree::read(self.checkout)?));
        if passed.exists() && !self.options.full {
            return Ok(Outcome::Skipped("it has passed with the same inputs; `--full` always runs it".to_owned()));
        }
        subprocess::finish(built.command(model::TARGET)?)?;
        files::write(&passed, "")?;
        Ok(Outcome::Passed)
    }

    fn harness(&self, plan: &jepsen::Plan, upgrade_from: Option<&Path>) -> Result<Outcome> {
        let skipped = jepsen::run_plan(self.cargo, plan, upgrade_from)?;
        if skipped.is_empty() {
            return Ok(Outcome::Passed);
        }
        Ok(Outcome::Skipped(format!("{}; the other faults passed", skipped.join(", "))))
    }

    /// Tests the binary that users get, which has no fault hooks, and its package.
    fn release(&self, steps: &mut Steps, built: &Executables) {
        let Some(binary) = steps.produce("release", || build::with_symbols(self.cargo)) else { return };
        steps.check("no-hooks", || {
            let version = toolchain::output(Command::new(&binary).arg("version"))?;
            ensure!(!version.contains("planted faults"), "the release binary has fault hooks: {version}");
            let mut tests = built.black_box(&[])?;
            tests.env(executables::BINARY_VARIABLE, &binary);
            subprocess::finish(tests)
        });
        steps.check("package", || {
            let scratch = Scratch::new("package")?;
            let mut unpack = Command::new("dpkg-deb");
            unpack.arg("--extract").arg(dist::run(self.cargo.root(), &binary, false)?.deb).arg(&scratch.0);
            subprocess::finish(unpack)?;
            let mut demo = Command::new(scratch.0.join("usr/bin/portcullis"));
            demo.arg("demo").current_dir(&scratch.0);
            subprocess::finish(demo)
        });
    }
}

/// Runs clippy with the profile and features of the tests, so that build scripts and macros are compiled once.
///
/// Clippy replaces the wrapper that keeps checkouts apart (`.cargo/config.toml`), so cargo would reuse the result of another
/// checkout. Cargo reruns clippy when its arguments change, so one argument names the checkout.
fn clippy(cargo: &Cargo) -> Result<()> {
    let checkout = cargo.root().to_str().context("the path of the checkout is not UTF-8; move it")?;
    let mut command = cargo.workspace_command("clippy");
    command.args(["--all-targets", "--", "-D", "warnings", "--check-cfg", "cfg(checkout, values(any()))"]);
    command.arg("--cfg").arg(format!("checkout={checkout:?}"));
    subprocess::finish(command)
}

fn no_findings(findings: &[Finding]) -> Result<()> {
    for finding in findings {
        eprintln!("{finding}");
    }
    match findings.len() {
        0 => Ok(()),
        1 => bail!("1 finding"),
        count => bail!("{count} findings"),
    }
}
