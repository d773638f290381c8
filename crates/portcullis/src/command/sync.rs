//! `portcullis sync`.

use std::io::{self, IsTerminal};
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use portcullis_cli::{Global, Output, connect, hardening, output};
use portcullis_client::{Error, Kind};
use portcullis_sync::{Database, Difference, OwnedRelation, Repair, State, Status, Synchronizer, installation_sql};
use tokio::signal::unix::{SignalKind, signal};

use super::{configuration, undo};
use crate::{logging, mutants};

/// Sets a small limit of updates in a write, in a build with mutants.
const STEP_VARIABLE: &str = "PORTCULLIS_SYNC_STEP";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create the table `portcullis.relationships` in a database, upgrade it, or add relations to it.
    Init {
        #[command(flatten)]
        database: DatabaseFlags,
        /// Relation that the table owns, such as `document#viewer`; repeat for several.
        #[arg(long, value_name = "TYPE#RELATION")]
        relation: Vec<OwnedRelation>,
        /// Print the SQL for a migration tool, and contact nothing.
        #[arg(long)]
        print: bool,
        /// Point a copy of a database, such as staging, at this tenant instead of its original's. Then run `sync repair`.
        #[arg(long, conflicts_with = "print")]
        rebind: bool,
    },
    /// Write the table's changes to the tenant until stopped; a second process stands by.
    Run {
        #[command(flatten)]
        database: DatabaseFlags,
        /// Address that serves `/healthz`, `/readyz` and `/metrics`, without authentication.
        #[arg(long, value_name = "ADDRESS", env = "PORTCULLIS_SYNC_LISTEN")]
        listen: Option<SocketAddr>,
        /// Log level: error, warn, info, debug or trace.
        #[arg(long, value_name = "LEVEL", default_value = "info")]
        log_level: String,
    },
    /// Show pending changes and the rows that could not be written; exits with 1 if something needs attention.
    Status(DatabaseFlags),
    /// Compare the table with the tenant, and make the tenant match: for a first load, or after a restore.
    Repair(RepairFlags),
}

#[derive(Args, Debug)]
pub(crate) struct DatabaseFlags {
    /// PostgreSQL database, such as `postgresql://sync@db.example.com/app`.
    #[arg(long = "database", value_name = "URL", env = "PORTCULLIS_SYNC_DATABASE", hide_env_values = true)]
    url: Option<String>,
    /// File with the database password; by default that of the URL, or `PGPASSWORD`.
    #[arg(long, value_name = "FILE", env = "PORTCULLIS_SYNC_DATABASE_PASSWORD_FILE")]
    database_password_file: Option<PathBuf>,
    /// CA certificates (PEM) for verifying the database; by default the system's.
    #[arg(long, value_name = "FILE", env = "PORTCULLIS_SYNC_DATABASE_CA_FILE")]
    database_ca_file: Option<PathBuf>,
}

#[derive(Args, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(crate) struct RepairFlags {
    #[command(flatten)]
    database: DatabaseFlags,
    /// Only show the difference; exits with 1 if there is one.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Also restore relationships that offboarding or another writer removed, except those of deactivated subjects.
    #[arg(long)]
    revive: bool,
    /// Split changes that both give and take access over several writes, between which checks may allow too much.
    #[arg(long)]
    allow_split: bool,
}

pub(crate) async fn run(global: &Global, command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Init { relation, print: true, .. } => {
            let sql = installation_sql(&relation);
            match global.output {
                Output::Json => output::line(serde_json::json!({ "sql": sql })),
                Output::Table | Output::Csv => output::line(sql),
            }
        }
        Command::Init { database, relation, print: false, rebind } => {
            let owned = database.synchronizer(global).await?.init(&relation, rebind).await?;
            if rebind {
                eprintln!(
                    "only removals are written until `portcullis sync repair` has compared the table with the tenant"
                );
            }
            let owned: Vec<String> = owned.iter().map(ToString::to_string).collect();
            if global.output == Output::Json {
                output::line(serde_json::json!({ "relations": owned }));
            } else {
                output::line(format!("`portcullis.relationships` owns {}", owned.join(", ")));
            }
        }
        Command::Run { database, listen, log_level } => {
            logging::check_level(&log_level)?;
            logging::start(&log_level)?;
            let result = serve(global, &database, listen).await;
            logging::flush();
            result?;
        }
        Command::Status(database) => {
            let status = database.open()?.status().await?;
            if let Some(fed) = status.tenant.as_ref().filter(|fed| global.has_tenant_flag && **fed != global.tenant) {
                output::warnings(&[format!("the database feeds tenant `{fed}`, not `{}`", global.tenant)]);
            }
            output::line(if global.output == Output::Json {
                serde_json::to_string(&status)?
            } else {
                describe(&status)
            });
            return Ok(exit_code(status.state == State::Ok));
        }
        Command::Repair(flags) => {
            logging::start("warn")?;
            let result = repair(global, &flags).await;
            logging::flush();
            return result;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn serve(global: &Global, database: &DatabaseFlags, listen: Option<SocketAddr>) -> anyhow::Result<()> {
    hardening::leave_no_dumps()?;
    // Without `--tenant`, the cluster knows which tenant is meant.
    let sync = loop {
        match database.synchronizer(global).await {
            Err(error) if error.downcast_ref::<Error>().is_some_and(|error| error.kind() == Kind::Unavailable) => {
                tracing::warn!(%error, "waiting for the cluster");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            result => break result?,
        }
    };
    let mut listener = None;
    if let Some(address) = listen {
        let bound =
            portcullis_server::bind(address).await.with_context(|| format!("--listen: cannot use `{address}`"))?;
        let address = bound.local_addr()?;
        tracing::info!(%address, "serving health and metrics");
        listener = Some(bound);
    }
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tracing::info!(tenant = %sync.tenant, "sync has started");
    let stop = async {
        tokio::select! {
            () = sync.monitor(listener) => {}
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    };
    Box::pin(sync.run(stop)).await;
    Ok(())
}

async fn repair(global: &Global, flags: &RepairFlags) -> anyhow::Result<ExitCode> {
    let sync = flags.database.synchronizer(global).await?;
    let has_process = sync.database.status().await?.active;
    let mut is_same = true;
    let confirm = |difference: &Difference| -> anyhow::Result<bool> {
        let Difference { add, change, delete, suppressed, undecided, provisioned, examples } = difference;
        if global.output == Output::Json {
            output::line(serde_json::to_string(difference)?);
        } else {
            for example in examples {
                output::line(format!("{:<10} {}", example.action, output::inline(&example.relationship)));
            }
            let unlisted = (add + change + delete + suppressed + undecided).saturating_sub(examples.len() as u64);
            if unlisted > 0 {
                output::line(format!("… and {unlisted} more, of which none lifts a ban"));
            }
            output::line(format!(
                "{add} to add, {change} to change, {delete} to delete; {} stay suppressed",
                suppressed + undecided
            ));
        }
        if *undecided > 0 {
            output::warnings(&[format!(
                "a ban may miss somebody through {undecided} undecided rows, so `wait` will fail: delete them, or add `--revive`"
            )]);
        }
        if *provisioned > 0 {
            output::warnings(&[format!(
                "{provisioned} memberships have no row, and stay because SCIM writes their relation: call `portcullis.drop_relation` with `keep_relationships => true`"
            )]);
        }
        is_same = add + change + delete + undecided == 0;
        if !(is_same || flags.dry_run || flags.yes) {
            ensure!(io::stdin().is_terminal() && io::stderr().is_terminal(), "nothing was changed: add `--yes`");
            undo::confirm()?;
        }
        Ok(!flags.dry_run)
    };
    Box::pin(sync.repair(Repair { revive: flags.revive, allow_split: flags.allow_split }, confirm)).await?;
    if flags.dry_run {
        return Ok(exit_code(is_same));
    }
    let mut shown = 0;
    let progress = |status: &Status| {
        if std::mem::replace(&mut shown, status.queued) != status.queued {
            eprintln!("changes left: {}", status.queued);
        }
    };
    let status = Box::pin(sync.drain(has_process, progress)).await?;
    if shown > 0 {
        eprintln!("changes left: {}", status.queued);
    }
    let is_done = status.held == 0 && status.reason.is_none();
    eprintln!("{}", if is_done { "the tenant is up to date".to_owned() } else { describe(&status) });
    Ok(exit_code(is_done))
}

fn exit_code(is_in_step: bool) -> ExitCode {
    if is_in_step { ExitCode::SUCCESS } else { ExitCode::from(output::DIFFERS) }
}

fn describe(status: &Status) -> String {
    let state = match status.state {
        State::Ok => "ok",
        State::Held => "held",
        State::NeedsRepair => "needs_repair",
        State::Stopped => "stopped: start `portcullis sync run`, or see its log",
    };
    let mut lines = vec![format!("state       {state}")];
    lines.extend(status.reason.iter().map(|reason| format!("reason      {reason}")));
    lines.extend(status.tenant.iter().map(|tenant| format!("tenant      {tenant}")));
    lines.extend([
        format!("relations   {}", status.relations.join(", ")),
        format!("queued      {}", status.queued),
        format!("oldest      {:.1}s", status.oldest_seconds),
        format!("drift       {}", status.drift),
        format!("suppressed  {}", status.suppressed),
        format!("held        {}", status.held),
    ]);
    lines.extend(status.held_rows.iter().map(|row| format!("  {}: {}", row.relationship, row.reason)));
    output::joined(&lines)
}

impl DatabaseFlags {
    fn open(&self) -> anyhow::Result<Database> {
        let url = self.url.as_deref().context("give `--database URL`, or set `PORTCULLIS_SYNC_DATABASE`")?;
        let password = std::env::var("PGPASSWORD").ok();
        Database::new(url, self.database_password_file.as_deref(), password, self.database_ca_file.as_deref())
    }

    async fn synchronizer(&self, global: &Global) -> anyhow::Result<Synchronizer> {
        let database = self.open()?;
        let step = std::env::var(STEP_VARIABLE).ok().map(|step| step.parse::<NonZeroU16>());
        let step = step.transpose().context(STEP_VARIABLE)?.map(|step| usize::from(step.get()));
        ensure!(
            step.is_none() || cfg!(feature = "planted-faults"),
            "{STEP_VARIABLE} is only for test builds: unset it"
        );
        let mut options = connect::options(&global.endpoint, global)?;
        let tenant = configuration::tenant(&connect::client_with(options.clone(), global)?, global).await?;
        options.tenant = tenant.to_string();
        let client = connect::client_with(options, global)?;
        Ok(Synchronizer { database, client, tenant, step, faults: mutants::faults()?, activity: Arc::default() })
    }
}
