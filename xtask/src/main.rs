//! Sets up, builds, tests and packages the repository.
//!
//! xtask is compiled before anything else, so it has few dependencies. It starts every other build, so that RocksDB is
//! provided once (`rocksdb`) and all builds share one environment and one feature set (`cargo`).

mod audit;
mod bench;
mod build;
mod cache;
mod cargo;
mod counts;
mod demo;
mod deny;
mod differential;
mod dist;
mod docs;
mod env;
mod files;
mod heartbeat;
mod interop;
mod jepsen;
mod layering;
mod lint;
mod mirror;
mod model;
mod passes;
mod previous_release;
mod rocksdb;
mod sdk;
mod setup;
mod sim;
mod source;
mod steps;
mod subprocess;
mod test;
mod tidy;
mod toolchain;
mod tools;
mod tree;
mod workspace;

use std::process::{ExitCode, ExitStatus};

use anyhow::Result;
use cargo::Cargo;
use heartbeat::Heartbeat;
use tree::Tree;

const USAGE: &str = "\
usage: cargo xtask COMMAND

  demo [ARGS...]    make the test build of `portcullis`, run `portcullis demo ARGS...`, and print how to put it on the path
  install           build the fast release binary and copy it to ~/.cargo/bin
  build             build the release binaries; the last line printed is the path of `portcullis`
  dist [--image] [--pgo | --binary FILE]
                    write a tarball, a .deb, the Helm chart, debug symbols and checksums to target/dist
                    --image   add the container image, built by $BUILDER: buildah (the default), podman or docker
                    --pgo     optimise the binary with a profile of the benchmarks, which takes a second build
  test [--changed | --full] [--step NAME,...] [--mirror] [FILTER...]
                    run the unit, documentation and black-box tests, a few seeds of each simulation, and one fault-injection run;
                    filters select tests by name
                    --changed add the SDKs and the model check, unless they have passed with the same inputs
                    --full    add every other step; after an interruption or a failure, it resumes unless a file has changed
                    --step    run only these steps, of any tier
                    --mirror  build in a cached copy of the checkout, so that a fresh clone reuses earlier builds
  test --black-box [FILTER...]
                    rebuild `portcullis` and run only black-box tests
  lint [--mirror]   check the format, lints and types of every language, and run `layering`, `deny` and `tidy`
  interop [NAME]    test against other programs in pinned versions
  list              print the steps of `test`, and the suites of `interop` with what each needs
  bench [GROUP...] [--move-size N] [--scale-down N]
                    compare the release binary with its references: checks, alternatives, protocols, writes, watches,
                    bulk, mix, roles, containers, lookups, footprint, large, shards, moves, aged, join, stalls, sync
  bench counts [--record]
                    count the instructions, allocations, gets and puts of fixed workloads, and compare them with their record
  bench --against BINARY [checks|lookups|writes|bulk|footprint]
                    compare the release binary with another build, and print the ratios
  failover [FAULT...]
                    measure failed checks and latency of the Rust, Python and Go clients during faults
  model [--deep] [SLICE [RULE]]
                    model-check the lease protocol, and check that every broken rule is detected
  sim [--seed N | --from N --seeds N | --mutants | --regions] [--seconds N]
                    run the real node in a deterministic simulation; a seed replays a run exactly
  sim --histories [--seed N | --from N --seeds N --budget SECONDS]
                    send generated histories through the public API, and check every answer and change
  sim --topologies [--seed N | --from N --seeds N]
                    break links and disks at random, and check that a connected majority keeps serving
  sim --shards [--seed N | --from N --seeds N] [--seconds N], or sim --shard-costs
                    run clusters with shards under faults, or measure what shards cost
  sim --age [--nodes N] [--days N] [--rounds N] [--compact | --mutants] [--verbose]
                    age a cluster by a simulated year, and check that its work and its size do not grow
  differential [--cases N] [--seed S] [--keep-going]
                    compare the evaluator with a real SpiceDB on random data; a seed replays a case exactly
  jepsen ARGS...    inject faults into a cluster of real nodes and check its history; see `jepsen --help`
  docs              build the manual into a searchable site in target/docs/site
  layering          check the dependencies between crates
  deny              check the licences, bans and sources of dependencies, with cargo-deny
  audit [ARGS...]   check the dependencies of every language for known vulnerabilities, with `osv-scanner scan source ARGS...`
  tidy              check the rules for files that no compiler checks
  setup             install missing system packages and RocksDB, once per machine
  env               print the environment for calling cargo directly: eval \"$(cargo xtask env)\"
";

const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match dispatch(&args) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("xtask: error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(args: &[&str]) -> Result<ExitCode> {
    let root = workspace::root();
    let cargo = || Cargo::prepare(&root);
    let heartbeat = Heartbeat::start();
    match args {
        ["setup"] => println!("nothing is missing\n{}", env::exports(&cargo()?)?.trim_end()),
        ["build"] => println!("{}", build::all(&root)?.display()),
        ["install"] => build::install(&root)?,
        ["demo", args @ ..] => return Ok(success_or_failure(demo::run(&cargo()?, args, heartbeat)?)),
        ["dist", flags @ ..] => dist::command(&root, flags)?.print(),
        ["test", args @ ..] => return test::run(&root, args),
        ["lint", args @ ..] => return lint::run(&root, args),
        ["bench", "counts", args @ ..] => counts::run(&cargo()?, args)?,
        ["bench", args @ ..] => bench::run(&cargo()?, args)?,
        ["failover", faults @ ..] => interop::stock_clients::bench(&cargo()?, faults)?,
        ["interop"] => interop::run(&root, None)?,
        ["interop", name] => interop::run(&root, Some(name))?,
        ["list"] => println!("{}\n\n{}", test::list(&root)?, interop::list()),
        ["model", args @ ..] => model::run(&cargo()?, args)?,
        ["sim", args @ ..] => return Ok(success_or_failure(sim::run(&cargo()?, args)?)),
        ["differential", args @ ..] => return Ok(success_or_failure(differential::run(&cargo()?, args)?)),
        ["jepsen", args @ ..] => {
            let code = jepsen::run(&cargo()?, args)?.code().and_then(|code| u8::try_from(code).ok());
            return Ok(code.map_or(ExitCode::FAILURE, ExitCode::from));
        }
        ["docs"] => println!("{}", docs::build(&root)?.display()),
        ["layering"] => return Ok(report(&layering::check(&workspace::metadata(&root)?, &Tree::read(&root)?)?)),
        ["deny"] => deny::run(&root)?,
        ["audit", args @ ..] => audit::run(&root, args)?,
        ["tidy"] => return Ok(report(&tidy::check(&Tree::read(&root)?))),
        ["env"] => print!("{}", env::exports(&cargo()?)?),
        ["help" | "--help" | "-h"] => print!("{USAGE}"),
        _ => {
            if !args.is_empty() {
                eprintln!("xtask: error: unknown command or arguments `{}`\n", args.join(" "));
            }
            eprint!("{USAGE}");
            return Ok(ExitCode::from(EXIT_USAGE));
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn success_or_failure(status: ExitStatus) -> ExitCode {
    if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints one finding per line, and fails if there are any.
fn report(findings: &[tree::Finding]) -> ExitCode {
    for finding in findings {
        eprintln!("{finding}");
    }
    if findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_commands_exist() {
        for document in ["README.md", "CONTRIBUTING.md", "docs/start/install.md"] {
            let text = std::fs::read_to_string(workspace::root().join(document)).unwrap();
            for rest in text.split("cargo xtask ").skip(1) {
                let command = rest.split(|letter: char| !letter.is_ascii_lowercase()).next().unwrap();
                assert!(USAGE.contains(&format!("\n  {command} ")), "{document}: `cargo xtask {command}`");
            }
        }
    }
}
