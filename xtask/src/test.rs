//! `test`: the tests, in tiers. Each tier includes the one before it.
//!
//! It never writes to the tree, and every cargo command is `--locked`. Binaries and tests come from a single build with a
//! single feature set.

mod executables;
mod options;

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, Result, bail, ensure};

use crate::cargo::Cargo;
use crate::files::Scratch;
use crate::jepsen::{self, Plan};
use crate::mirror::Mirror;
use crate::passes::Passes;
use crate::steps::{Outcome, Steps};
use crate::{build, dist, model, previous_release, sdk, sim, subprocess, toolchain};
use executables::{BLACK_BOX, Executables};
use options::{Options, Tier};

/// Each simulation, with its arguments in the default tier and in the full one.
const SIMULATIONS: &[(&str, &str, &str)] = &[
    // From 50 seeds on, the simulation also requires that every failpoint was reached.
    ("sim", "--seeds 6", "--seeds 100"),
    ("topologies", "--topologies --seeds 6", "--topologies --seeds 300"),
    ("shards", "--shards --seeds 2", "--shards --seeds 30"),
    // From 250 seeds on, the histories must also reach what is listed as rare.
    ("histories", "--histories --seeds 24", "--histories --seeds 250"),
    ("age", "--age", "--age --nodes 3 --days 4 --rounds 10 --compact"),
];
/// Part of the path of the black-box tests that only the full tier runs.
const SLOW: &str = "::slow::";
const BLACK_BOX_TARGETS: &[&str] = &["--bin", "portcullis", "--test", BLACK_BOX];

/// Runs the steps that the arguments select, prints a summary, and fails if any step failed.
pub(crate) fn run(checkout: &Path, args: &[&str]) -> Result<ExitCode> {
    let options = Options::parse(args)?;
    let plans = jepsen::plans(checkout)?;
    let selected = select(all_steps(&options, &plans), &options)?;
    let mirror = options.mirror.then(|| Mirror::of(checkout)).transpose()?;
    let cargo = Cargo::prepare(mirror.as_ref().map_or(checkout, |mirror| &mirror.root))?;
    // Only a whole run of the full tier resumes. A step that is asked for by name always runs.
    let resumes = options.tier == Tier::Full && options.steps.is_empty();
    let progress = resumes.then(|| Passes::of(checkout, &[""], "--full")).transpose()?;
    let targets = if options.black_box {
        BLACK_BOX_TARGETS
    } else {
        &["--bin", "portcullis", "--bin", "sim", "--bin", "age", "--tests"]
    };

    let mut steps = Steps::default();
    let built = steps.produce("build", || {
        let built = Executables::build(&cargo, checkout, targets)?;
        built.require_match(&options.filters)?;
        Ok(built)
    });
    let Some(built) = built else { return Ok(steps.finish()) };
    let run = Run { cargo: &cargo, checkout, options: &options, built, release: OnceCell::new() };
    for Step { name, action, .. } in selected {
        steps.run(name, || match &progress {
            Some(progress) => progress.run(name, || action(&run)),
            None => action(&run),
        });
    }
    if let Some(progress) = progress
        && steps.passed()
    {
        progress.clear()?;
    }
    Ok(steps.finish())
}

/// Builds `portcullis` and the black-box tests, and prepares a run of those that match the filters.
pub(crate) fn black_box(cargo: &Cargo, filters: &[&str]) -> Result<Command> {
    Executables::build(cargo, cargo.root(), BLACK_BOX_TARGETS)?.black_box(filters)
}

/// Lists the steps that each tier adds.
pub(crate) fn list(checkout: &Path) -> Result<String> {
    let plans = jepsen::plans(checkout)?;
    let steps = all_steps(&Options::default(), &plans);
    let headings = [(Tier::Default, "`test` runs"), (Tier::Changed, "`--changed` adds"), (Tier::Full, "`--full` adds")];
    let lines = headings.map(|(tier, heading)| {
        let names: Vec<&str> = steps.iter().filter(|step| step.tier == tier).map(|step| step.name).collect();
        format!("{heading}: {}", names.join(" "))
    });
    Ok(lines.join("\n"))
}

struct Step<'a> {
    name: &'a str,
    tier: Tier,
    action: Box<Action<'a>>,
}

type Action<'a> = dyn Fn(&Run<'_>) -> Result<Outcome> + 'a;

impl<'a> Step<'a> {
    fn new(name: &'a str, tier: Tier, action: impl Fn(&Run<'_>) -> Result<Outcome> + 'a) -> Self {
        Self { name, tier, action: Box::new(action) }
    }

    /// Creates a step that either passes or fails.
    fn check(name: &'a str, tier: Tier, action: impl Fn(&Run<'_>) -> Result<()> + 'a) -> Self {
        Self::new(name, tier, move |run| action(run).map(|()| Outcome::Passed))
    }
}

/// Returns every step, in the order in which they run.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path to a method is not generic over the lifetime of `Run`"
)]
fn all_steps<'a>(options: &Options<'_>, plans: &'a [Plan]) -> Vec<Step<'a>> {
    let is_full = options.tier == Tier::Full;
    let ignores_passes = is_full || !options.steps.is_empty();
    let mut steps = vec![
        Step::check("unit", Tier::Default, |run| run.built.run_unit_tests(&run.options.filters)),
        Step::check("doctests", Tier::Default, |run| run.doctests()),
        Step::check("black-box", Tier::Default, |run| run.black_box()),
    ];
    for &(name, default, full) in SIMULATIONS {
        steps.push(Step::check(name, Tier::Default, move |run| run.simulate(if is_full { full } else { default })));
    }
    steps.push(Step::new("sync", Tier::Default, |run| crate::interop::sync::run_quick(run.cargo)));
    for package in &sdk::PACKAGES {
        steps.push(Step::new(package.name, Tier::Changed, move |run| {
            if ignores_passes {
                package.check(run.cargo, run.checkout, "test")
            } else {
                package.check_if_changed(run.cargo, run.checkout, "test")
            }
        }));
    }
    steps.push(Step::new("model", Tier::Changed, move |run| {
        let check = || model::run(run.cargo, &[]).map(|()| Outcome::Passed);
        if ignores_passes { check() } else { Passes::of(run.checkout, model::INPUTS, "")?.run("model", check) }
    }));
    for (position, plan) in plans.iter().enumerate() {
        let tier = if position == 0 { Tier::Default } else { Tier::Full };
        steps.push(Step::new(&plan.name, tier, move |run| run.harness(plan)));
    }
    steps.extend([
        Step::check("slow", Tier::Full, |run| subprocess::finish(run.built.black_box(&[SLOW])?)),
        Step::check("mutants", Tier::Full, |run| run.simulate("--mutants")),
        Step::check("age-mutants", Tier::Full, |run| run.simulate("--age --mutants")),
        Step::new("counts", Tier::Full, |run| crate::counts::check(run.cargo)),
        Step::check("no-hooks", Tier::Full, |run| run.without_hooks()),
        Step::check("package", Tier::Full, |run| run.package()),
    ]);
    steps
}

fn select<'a>(mut steps: Vec<Step<'a>>, options: &Options<'_>) -> Result<Vec<Step<'a>>> {
    let names: Vec<&str> = steps.iter().map(|step| step.name).collect();
    if let Some(unknown) = options.steps.iter().find(|name| !names.contains(name)) {
        bail!("unknown step `{unknown}`; choose from {}", names.join(", "));
    }
    steps.retain(|step| {
        if options.black_box {
            step.name == "black-box"
        } else if !options.steps.is_empty() {
            options.steps.contains(&step.name)
        } else if !options.filters.is_empty() {
            ["unit", "doctests", "black-box"].contains(&step.name)
        } else {
            step.tier <= options.tier
        }
    });
    Ok(steps)
}

struct Run<'a> {
    cargo: &'a Cargo,
    /// The git checkout. It differs from cargo's root when a mirror is built.
    checkout: &'a Path,
    options: &'a Options<'a>,
    built: Executables,
    /// The release binary, once a step has needed it.
    release: OnceCell<Result<PathBuf, String>>,
}

impl Run<'_> {
    /// Libraries without examples set `doctest = false`, which `tidy` verifies.
    fn doctests(&self) -> Result<()> {
        let mut command = self.cargo.workspace_command("test");
        command.args(["--doc", "--no-fail-fast", "--"]).args(&self.options.filters);
        subprocess::finish(command)
    }

    /// A filter also selects slow tests, because it asks for them by name.
    fn black_box(&self) -> Result<()> {
        let filters = &self.options.filters;
        subprocess::finish(self.built.black_box(if filters.is_empty() { &["--skip", SLOW] } else { filters })?)
    }

    fn simulate(&self, args: &str) -> Result<()> {
        subprocess::finish(sim::command(self.cargo, &args.split(' ').collect::<Vec<_>>()))
    }

    fn harness(&self, plan: &Plan) -> Result<Outcome> {
        let upgrade_from = plan.upgrades().then(|| previous_release::binary(self.checkout)).transpose()?;
        let skipped = jepsen::run_plan(self.cargo, plan, upgrade_from.as_deref())?;
        if skipped.is_empty() {
            return Ok(Outcome::Passed);
        }
        Ok(Outcome::Skipped(format!("{}; the other faults passed", skipped.join(", "))))
    }

    fn release(&self) -> Result<&Path> {
        let built =
            self.release.get_or_init(|| build::portcullis(self.cargo.root()).map_err(|error| format!("{error:#}")));
        built.as_deref().map_err(|error| anyhow::anyhow!("{error}")).context("cannot build the release binary")
    }

    /// Tests the binary that users get, which has no fault hooks.
    fn without_hooks(&self) -> Result<()> {
        let binary = self.release()?;
        let version = toolchain::output(Command::new(binary).arg("version"))?;
        ensure!(!version.contains("test build"), "the release binary has fault hooks: {version}");
        let mut tests = self.built.black_box(&["--skip", SLOW])?;
        tests.env(executables::BINARY_VARIABLE, binary);
        subprocess::finish(tests)
    }

    fn package(&self) -> Result<()> {
        let scratch = Scratch::new("package")?;
        let mut unpack = Command::new("dpkg-deb");
        unpack.arg("--extract").arg(dist::run(self.cargo.root(), self.release()?, false)?.deb).arg(&scratch.0);
        subprocess::finish(unpack)?;
        let mut demo = Command::new(scratch.0.join("usr/bin/portcullis"));
        demo.arg("demo").current_dir(&scratch.0);
        subprocess::finish(demo)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace;

    fn check(args: &[&str]) -> Result<String> {
        let options = Options::parse(args)?;
        let plans = jepsen::plans(&workspace::root())?;
        let steps = select(all_steps(&options, &plans), &options)?;
        Ok(steps.iter().map(|step| step.name).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn arguments_select_steps() {
        let simulated = "unit doctests black-box sim topologies shards histories age sync";
        assert_eq!(check(&[]).unwrap(), format!("{simulated} jepsen"));
        assert_eq!(check(&["--changed"]).unwrap(), format!("{simulated} python go node java example model jepsen"));
        assert_eq!(check(&["leases"]).unwrap(), "unit doctests black-box");
        assert_eq!(check(&["--black-box", "leases"]).unwrap(), "black-box");
        assert_eq!(check(&["--step", "upgrade,sim"]).unwrap(), "sim upgrade");
        let error = check(&["--step", "simulation"]).unwrap_err().to_string();
        assert!(error.contains("`simulation`") && error.contains("sim, topologies"), "{error}");
    }

    #[test]
    fn the_list_groups_the_steps_by_tier() {
        let listed = list(&workspace::root()).unwrap();
        let start = format!("`test` runs: {}\n`--changed` adds: python ", check(&[]).unwrap());
        assert!(listed.starts_with(&start) && listed.ends_with(" package"), "{listed}");
    }

    /// A run that resumes tells steps apart by their names.
    #[test]
    fn steps_have_distinct_names() {
        let full = check(&["--full"]).unwrap();
        let names: std::collections::BTreeSet<&str> = full.split(' ').collect();
        assert_eq!(names.len(), full.split(' ').count(), "{full}");
    }
}
