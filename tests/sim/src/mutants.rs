//! Checks that the simulation detects lease mutants. It must detect those that a few random runs can hit; the model
//! check (`crates/base/lease`) explores all orders of events and detects every one.

#[cfg(feature = "mutants")]
mod planted {
    use std::process::{Command, ExitCode, Stdio};
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use anyhow::{Context, Result};
    use portcullis_lease::{Fault, Faults};

    use crate::sweep::on_every_processor;

    /// The mutants that must be detected. `StoredOfAnyEpoch` is not among them: it requires two elections around one
    /// write, and 30 seeds hit no case in which it matters.
    const NOTICED: [Fault; 6] = [
        Fault::NoSessions,
        Fault::NoExpiry,
        Fault::SessionNotProlonged,
        Fault::NoFence,
        Fault::GrantWithoutProof,
        Fault::NoBarrier,
    ];
    /// The number of seeds within which each must be detected.
    const SEEDS_MAX: u64 = 30;

    /// Returns the mutant with this name, or none if no name is given.
    pub(crate) fn named(name: Option<&str>) -> Result<Faults> {
        let Some(name) = name else { return Ok(Faults::default()) };
        let fault = Fault::ALL.iter().find(|(fault, _)| format!("{fault:?}") == name);
        fault.map(|(fault, _)| Faults::plant(*fault)).with_context(|| format!("no mutant is named `{name}`"))
    }

    /// Enables each mutant in turn and runs seeds until one finds an incorrect decision.
    pub(crate) fn run(seconds: u64) -> Result<ExitCode> {
        let (next, all_noticed) = (AtomicUsize::new(0), AtomicBool::new(true));
        on_every_processor(|| {
            while let Some(fault) = NOTICED.get(next.fetch_add(1, Ordering::Relaxed)) {
                let name = format!("{fault:?}");
                let mut seeds = (1..=SEEDS_MAX).map(|seed| Ok((seed, noticed(&name, seed, seconds)?)));
                let found = seeds.find_map(|ran: Result<_>| match ran {
                    Ok((_, None)) => None,
                    Ok((seed, Some(wrong))) => Some(Ok((seed, wrong))),
                    Err(error) => Some(Err(error)),
                });
                if let Some((seed, wrong)) = found.transpose()? {
                    println!("{name:<20} noticed by seed {seed:>2}: {wrong}");
                } else {
                    all_noticed.store(false, Ordering::Relaxed);
                    eprintln!("{name:<20} NOT NOTICED by seeds 1 to {SEEDS_MAX}");
                }
            }
            Ok(())
        })?;
        Ok(if all_noticed.into_inner() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// Runs a seed with a mutant and returns the first violation.
    fn noticed(name: &str, seed: u64, seconds: u64) -> Result<Option<String>> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--seed", &seed.to_string(), "--seconds", &seconds.to_string(), "--fault", name]);
        let output = command.stdin(Stdio::null()).output().context("a seed cannot be run")?;
        let printed = String::from_utf8_lossy(&output.stdout);
        Ok(printed.lines().find_map(|line| line.strip_prefix("WRONG: ")).map(str::to_owned))
    }
}

#[cfg(not(feature = "mutants"))]
mod planted {
    use std::process::ExitCode;

    use anyhow::{Result, bail, ensure};
    use portcullis_lease::Faults;

    const WHY: &str = "this build cannot enable mutants: use `cargo xtask sim`";

    pub(crate) fn named(name: Option<&str>) -> Result<Faults> {
        ensure!(name.is_none(), WHY);
        Ok(Faults::default())
    }

    pub(crate) fn run(_: u64) -> Result<ExitCode> {
        bail!(WHY)
    }
}

pub(crate) use planted::{named, run};
