//! `portcullis`: a node, a local cluster for development, and every client command.

mod args;
mod callers;
mod command;
mod config;
mod decisions;
mod empty_flags;
mod failpoints;
mod health;
mod help;
mod logging;
mod mutants;
mod node_credentials;
mod serve;
mod synonyms;
mod unused_flags;
mod version;

use std::process::ExitCode;

use anyhow::Context;
use clap::FromArgMatches;
use portcullis_cli::{Global, Output, output};
use portcullis_dev::demo;
use portcullis_node::Process;
use portcullis_settings::secret;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::command::{Cli, Command};

/// A node allocates and frees many small values on many threads, which is slow with the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Niceness of the threads for long evaluations. Under contention, other threads get nine times as much CPU time.
const LONG_NICENESS: i32 = 10;

fn main() -> ExitCode {
    // With transparent huge pages, the allocator makes an idle node use 40 MiB more. An operator may still ask it for them.
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() && std::env::args_os().any(|argument| argument == "serve") {
        // A kernel without huge pages may refuse.
        let _ = nix::sys::prctl::set_thp_disable(true);
    }
    // Checked before parsing, because parse errors echo the arguments.
    if let Some(misplaced) = std::env::args_os().find_map(|argument| secret::misplaced(argument.to_str()?)) {
        eprintln!("error: {misplaced}");
        return ExitCode::from(output::FAILED);
    }
    let parser = help::command();
    let arguments = match synonyms::redirect(&parser, std::env::args_os().collect()) {
        Ok(arguments) => arguments,
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::from(output::FAILED);
        }
    };
    let parsed =
        parser.try_get_matches_from(arguments).and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    let (mut cli, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => {
            let is_help_or_version = !error.use_stderr();
            // Nothing is left to report to if the terminal is gone.
            let _ = error.print();
            return if is_help_or_version { ExitCode::SUCCESS } else { ExitCode::from(output::FAILED) };
        }
    };
    // The node chooses the tenant of a call that names none, because an API key may have its own default.
    if matches.value_source("tenant") == Some(clap::parser::ValueSource::DefaultValue) {
        cli.global.tenant.clear();
    }
    cli.global.has_tenant_flag = matches.value_source("tenant") == Some(clap::parser::ValueSource::CommandLine);
    cli.global.has_timeout_flag = matches.value_source("timeout") == Some(clap::parser::ValueSource::CommandLine);
    let checked = unused_flags::check(&matches).and_then(|()| empty_flags::check(&matches));
    match checked.map(|warning| output::warnings(warning.as_slice())).and_then(|()| run(cli)) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {}", output::block(&portcullis_input::abridged(&format!("{error:#}"))));
            ExitCode::from(output::FAILED)
        }
    }
}

fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    let runtime = runtime("portcullis")?;
    match cli.command {
        Command::Serve(flags) => {
            let long = long_runtime()?;
            let clients = self::runtime("clients")?;
            let code = runtime.block_on(serve::run(flags, clients.handle(), long.handle()))?;
            drop((clients, long, runtime));
            exit_node(code == ExitCode::SUCCESS)
        }
        command => runtime.block_on(do_command(cli.global, command)),
    }
}

/// Ends a node's process without running exit handlers. They destroy RocksDB's static objects, and a thread that still
/// closes a database, such as that of an interrupted backup, would then abort the process.
fn exit_node(is_success: bool) -> ! {
    logging::flush();
    let code = if is_success { 0 } else { output::FAILED.into() };
    // An instrumented binary writes its profile in such a handler.
    if std::env::var_os("LLVM_PROFILE_FILE").is_some() {
        std::process::exit(code);
    }
    signal_hook::low_level::exit(code)
}

fn runtime(name: &str) -> anyhow::Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().thread_name(name).build();
    runtime.context("cannot start the runtime")
}

/// Creates the runtime for long evaluations, whose threads have the lowest priority under CPU contention.
fn long_runtime() -> anyhow::Result<Runtime> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.enable_all().thread_name("long").worker_threads(Process::worker_threads());
    // On Linux, priority is per thread. If it cannot be set, long evaluations take more CPU time from short ones.
    let niceness = rustix::process::getpriority_process(None).unwrap_or_default() + LONG_NICENESS;
    runtime.on_thread_start(move || {
        let _ = rustix::process::setpriority_process(None, niceness);
    });
    runtime.build().context("cannot start the runtime for long evaluations")
}

async fn do_command(global: Global, command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Serve(_) => unreachable!("INVARIANT: `serve` has its own runtimes"),
        Command::Demo(flags) => demo::run(&flags).await,
        Command::Dev(flags) => portcullis_dev::run(&global, &flags).await,
        Command::Health(flags) => health::run(&global, flags),
        Command::Config(flags) => config::print(flags, global.output),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut help::command(), "portcullis", &mut script);
            let script = String::from_utf8(script)?;
            match global.output {
                Output::Json => output::line(json!({ "shell": shell.to_string(), "script": script })),
                Output::Table | Output::Csv => output::line(script),
            }
            Ok(ExitCode::SUCCESS)
        }
        Command::Man { folder } => {
            std::fs::create_dir_all(&folder)
                .and_then(|()| clap_mangen::generate_to(help::command(), &folder))
                .with_context(|| format!("cannot write man pages to `{}`: give a writable folder", folder.display()))?;
            if global.output == Output::Json {
                output::line(json!({ "folder": folder.to_string_lossy() }));
            }
            Ok(ExitCode::SUCCESS)
        }
        Command::Version => {
            version::print(global.output)?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Bench(flags) => portcullis_benchmark::run(&global, flags).await,
        Command::Verify(flags) => Box::pin(command::verify::run(&global, &flags)).await,
        Command::Exec(flags) => Ok(Box::pin(command::exec::run(&global, *flags)).await),
        Command::ExecGuard => command::exec::guard().map(|()| ExitCode::SUCCESS),
        Command::Broker(flags) => command::broker::run(&global, flags).await,
        Command::Sync(command) => Box::pin(command::sync::run(&global, command)).await,
        Command::AwsCredentials(flags) => command::broker::aws_credentials(&global, &flags),
        Command::EmptyService => portcullis_benchmark::serve_nothing().await,
        command => command::run(&global, command).await,
    }
}
