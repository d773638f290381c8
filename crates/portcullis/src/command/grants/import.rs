//! `portcullis grants import`: creates the grants of an access list that do not exist yet.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use data_encoding::HEXLOWER;
use futures::{StreamExt, TryStreamExt, stream};
use portcullis_cli::values::{self, Deadline};
use portcullis_cli::{Global, output};
use portcullis_client::{Client, v1};
use portcullis_model::parse::{self, DateOrder, TimeDefaults};
use portcullis_model::{Timestamp, TypeName};
use portcullis_wire::{timestamp, wire_timestamp};
use sha2::{Digest, Sha256};
use v1::create_grant_request::Until;
use v1::grant::State;

use super::sheet::{self, Row};
use super::{filter, time, wire_duration};
use crate::args::Write;
use crate::command::tenant_copy::check_grant_quotas;
use crate::command::warnings::{self, Change};
use crate::command::write_options;

/// The size limit of a list, which is read whole: about 200,000 rows.
const FILE_BYTES_MAX: usize = 16 * 1_024 * 1_024;
/// Number of rows that are looked up at a time.
const LOOKUPS_MAX: usize = 16;

/// `portcullis grants import`.
#[derive(Debug, clap::Args)]
pub(crate) struct Import {
    /// CSV file with the columns subject, role and scope, and optionally start, end or duration, id, reason, session and tags; or `-`
    /// for standard input.
    file: PathBuf,
    /// Check the file and print what would be created, without writing.
    #[arg(long)]
    dry_run: bool,
    /// Column to skip; repeatable. Other unknown columns are errors.
    #[arg(long = "ignore-column", value_name = "NAME")]
    ignored_columns: Vec<String>,
    /// Type of subjects that are written without one, such as `user`.
    #[arg(long, value_name = "TYPE")]
    subject_type: Option<TypeName>,
    /// Order of day and month in dates such as `01/02/2027`.
    #[arg(long, value_name = "ORDER")]
    date_order: Option<Order>,
    /// Zone of dates and times that have none, such as `UTC` or `+01:00`.
    #[arg(long, value_name = "OFFSET", value_parser = parse::utc_offset, allow_hyphen_values = true)]
    utc_offset: Option<i64>,
    #[command(flatten)]
    write: Write,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Order {
    /// Day, month, year.
    Dmy,
    /// Month, day, year.
    Mdy,
}

/// What happens to a row.
enum Action {
    /// The grant does not exist yet.
    Create,
    Created(v1::Grant),
    /// The grant exists, or existed. One that was revoked is never restored.
    Keep(v1::Grant),
    /// The row's end has passed.
    Expired,
    /// An earlier row has the same grant.
    Duplicate,
}

/// Checks all rows and looks up their grants, then creates the missing ones in the order of the file.
pub(super) async fn run(client: &Client, global: &Global, import: Import) -> anyhow::Result<()> {
    let output = global.output;
    ensure!(
        import.write.idempotency_key.is_none(),
        "--idempotency-key does not apply to `grants import`, which is always safe to repeat: leave it out"
    );
    let file = import.file.display();
    let text = portcullis_input::read(&import.file, FILE_BYTES_MAX).with_context(|| format!("cannot read `{file}`"))?;
    let unwritten = || format!("`{file}`; nothing was written");
    let rows = sheet::parse(&text, &import.sheet_options()).with_context(unwritten)?;
    let mut actions = plan(client, &rows).await.with_context(unwritten)?;
    let mut created = 0;
    for (row, action) in rows.iter().zip(&mut actions).filter(|(_, action)| matches!(action, Action::Create)) {
        if !import.dry_run {
            *action = create(client, row, &import.write).await.with_context(|| {
                format!("`{file}`, line {}; {created} grants were created, and importing again keeps them", row.line)
            })?;
        }
        created += usize::from(!matches!(action, Action::Keep(_)));
    }
    if import.dry_run {
        check_grant_quotas(client, global, created as u64).await?;
    }
    let table: Vec<Vec<String>> = rows.iter().zip(&actions).map(|(row, action)| cells(row, action)).collect();
    output::rows(output, &["line", "id", "subject", "role", "scope", "end", "result"], &table);
    let verb = if import.dry_run { "would be created" } else { "created" };
    eprintln!("{} read, {created} {verb}", rows.len());
    let granted = |row: &Row| warnings::Granted {
        role: row.role.to_string(),
        scope: row.scope.to_string(),
        subjects: vec![row.subject.to_string()],
    };
    let granted: Vec<_> = rows.iter().map(granted).collect();
    warnings::print(client, Change::Grants(&granted)).await;
    Ok(())
}

impl Import {
    fn sheet_options(&self) -> sheet::Options {
        let order = self.date_order.map(|order| match order {
            Order::Dmy => DateOrder::DayFirst,
            Order::Mdy => DateOrder::MonthFirst,
        });
        sheet::Options {
            ignored_columns: self.ignored_columns.clone(),
            subject_type: self.subject_type.clone(),
            times: TimeDefaults { order, offset_s: self.utc_offset },
        }
    }
}

async fn plan(client: &Client, rows: &[Row]) -> anyhow::Result<Vec<Action>> {
    let lookups = stream::iter(rows)
        .map(|row| async move { look_up(client, row).await.with_context(|| format!("line {}", row.line)) });
    let mut actions: Vec<Action> = lookups.buffered(LOOKUPS_MAX).try_collect().await?;
    let mut by_key = BTreeMap::new();
    let mut roles = BTreeSet::new();
    for (row, action) in rows.iter().zip(&mut actions) {
        let key = row.id.as_ref().map_or_else(|| terms(row), ToString::to_string);
        let first: &Row = by_key.entry(key).or_insert(row);
        if first.line != row.line {
            ensure!(
                terms(first) == terms(row),
                "line {}: line {} has the same id for another grant",
                row.line,
                first.line
            );
            *action = Action::Duplicate;
        } else if matches!(action, Action::Create) && roles.insert(&row.role) {
            let request = v1::GetRoleRequest { id: row.role.to_string(), ..v1::GetRoleRequest::default() };
            client.get_role(request).await.with_context(|| format!("line {}", row.line))?;
        }
    }
    Ok(actions)
}

/// Finds the row's grant by its id or, if the row has none, among the grants with the same terms.
async fn look_up(client: &Client, row: &Row) -> anyhow::Result<Action> {
    if let Some(grant) = get(client, row).await? {
        ensure!(is_same_access(&grant, row), "the id `{}` belongs to another grant: choose another id", grant.id);
        if outlasts(&grant, row) {
            bail!(
                "the grant `{}` exists and ends later than this row says: revoke it, and give the row a new id",
                grant.id
            );
        }
        return Ok(Action::Keep(grant));
    }
    let others = same_access(client, row).await?;
    let prefix = id_prefix(row);
    let has_same_window = |grant: &&v1::Grant| {
        let end = read(grant.end.as_ref()).map(Deadline::At);
        let has_same_times = read(grant.start.as_ref()) == row.start && end == row.end;
        row.id.is_none() && (grant.id.starts_with(&prefix) || has_same_times)
    };
    if let Some(grant) = others.iter().filter(has_same_window).max_by_key(|grant| is_live(grant)) {
        return Ok(Action::Keep(grant.clone()));
    }
    if let Some(longer) = others.iter().find(|grant| outlasts(grant, row)) {
        eprintln!("warning: line {}: the grant `{}` gives the same access for longer: revoke it", row.line, longer.id);
    }
    Ok(if fixed_end(row).is_some_and(|end| end <= values::now()) { Action::Expired } else { Action::Create })
}

async fn get(client: &Client, row: &Row) -> anyhow::Result<Option<v1::Grant>> {
    let Some(id) = &row.id else { return Ok(None) };
    match client.get_grant(v1::GetGrantRequest { id: id.to_string(), ..v1::GetGrantRequest::default() }).await {
        Ok(answer) => Ok(answer.grant),
        Err(error) if error.reason() == "GRANT_NOT_FOUND" => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Lists the grants, in any state, with the row's subject, role and scope. Those from access requests are left out.
async fn same_access(client: &Client, row: &Row) -> anyhow::Result<Vec<v1::Grant>> {
    let filter = Some(filter(Some(&row.subject), Some(&row.role), Some(&row.scope)));
    let mut request = v1::ListGrantsRequest { filter, ..v1::ListGrantsRequest::default() };
    let mut grants = Vec::new();
    loop {
        let page = client.list_grants(request.clone()).await?;
        grants
            .extend(page.grants.into_iter().filter(|grant| grant.entitlement.is_empty() && is_same_access(grant, row)));
        if page.next_page_token.is_empty() {
            return Ok(grants);
        }
        request.page_token = page.next_page_token;
    }
}

async fn create(client: &Client, row: &Row, write: &Write) -> anyhow::Result<Action> {
    let until = match row.end {
        Some(Deadline::At(end)) => Some(Until::End(wire_timestamp(end))),
        Some(Deadline::After(duration)) => Some(Until::Duration(wire_duration(duration)?)),
        None => None,
    };
    let reason = row.reason.as_ref().map(ToString::to_string).or_else(|| write.reason.clone());
    let new_id = || format!("{}{:016x}", id_prefix(row), rand::random::<u64>());
    let request = v1::CreateGrantRequest {
        id: row.id.as_ref().map_or_else(new_id, ToString::to_string),
        subject: row.subject.to_string(),
        role: row.role.to_string(),
        scope: row.scope.to_string(),
        start: row.start.map(wire_timestamp),
        until,
        session: row.session.as_ref().map_or_default(ToString::to_string),
        tags: row.tags.iter().map(ToString::to_string).collect(),
        options: Some(write_options(Write { reason, ..write.clone() })),
        ..v1::CreateGrantRequest::default()
    };
    match client.create_grant(request).await {
        Ok(answer) => Ok(Action::Created(answer.grant.unwrap_or_default())),
        // Another import of the same list was faster.
        Err(error) if error.reason() == "GRANT_EXISTS" => match look_up(client, row).await? {
            Action::Keep(grant) => Ok(Action::Keep(grant)),
            _ => Err(error.into()),
        },
        Err(error) => Err(error.into()),
    }
}

/// Returns the start of a generated id, by which a later import recognizes the row's times, even if they are a duration.
///
/// INVARIANT: the derivation never changes, or an import that is repeated with another release would create its grants again.
/// It covers no name, because ids survive erasure and a guessed name could be confirmed.
fn id_prefix(row: &Row) -> String {
    format!("import-{}-", HEXLOWER.encode(&Sha256::digest(window(row))[..6]))
}

fn terms(row: &Row) -> String {
    format!("{} {} {} {}", row.subject, row.role, row.scope, window(row))
}

fn window(row: &Row) -> String {
    let start = row.start.map_or_default(|start| start.0.to_string());
    let end = match row.end {
        Some(Deadline::At(end)) => end.0.to_string(),
        Some(Deadline::After(duration)) => format!("+{}", duration.as_millis()),
        None => String::new(),
    };
    format!("{start} {end}")
}

fn is_same_access(grant: &v1::Grant, row: &Row) -> bool {
    grant.subject == row.subject.to_string() && grant.role == row.role.as_str() && grant.scope == row.scope.to_string()
}

fn is_live(grant: &v1::Grant) -> bool {
    matches!(grant.state(), State::Active | State::Scheduled | State::Suspended | State::Dormant | State::Unspecified)
}

/// Returns whether a grant can still give access after the row's end.
fn outlasts(grant: &v1::Grant, row: &Row) -> bool {
    let end = match fixed_end(row).map(Deadline::At).or(row.end) {
        Some(Deadline::At(end)) => end,
        Some(Deadline::After(duration)) => {
            // The grant's own times are by the leader's clock, which may be ahead of this machine's.
            let begins = read(grant.granted_at.as_ref()).unwrap_or_default().max(values::now());
            begins.plus_ms(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
        }
        None => return false,
    };
    is_live(grant) && read(grant.end.as_ref()).is_none_or(|actual| actual > end)
}

/// Returns a row's end, unless it has none, or that depends on when the grant is created.
fn fixed_end(row: &Row) -> Option<Timestamp> {
    match row.end? {
        Deadline::At(end) => Some(end),
        Deadline::After(duration) => Some(row.start?.plus_ms(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))),
    }
}

fn read(time: Option<&portcullis_wire::Timestamp>) -> Option<Timestamp> {
    timestamp("time", time?).ok()
}

fn cells(row: &Row, action: &Action) -> Vec<String> {
    let (result, grant) = match action {
        Action::Create => ("would be created", None),
        Action::Created(grant) => ("created", Some(grant)),
        Action::Keep(grant) if is_live(grant) => ("exists", Some(grant)),
        Action::Keep(grant) => ("ended, not restored", Some(grant)),
        Action::Expired => ("expired", None),
        Action::Duplicate => ("duplicate", None),
    };
    let end = match (grant, row.end) {
        (Some(grant), _) => grant.end.as_ref().map_or("-".to_owned(), time),
        (None, Some(Deadline::At(end))) => end.to_string(),
        (None, Some(Deadline::After(duration))) => format!("after {}", humantime::format_duration(duration)),
        (None, None) => "-".to_owned(),
    };
    let given = || row.id.as_ref().map_or("-".to_owned(), ToString::to_string);
    let id = grant.map_or_else(given, |grant| grant.id.clone());
    let subject = row.subject.to_string();
    let role = row.role.to_string();
    let scope = row.scope.to_string();
    vec![row.line.to_string(), id, subject, role, scope, end, result.to_owned()]
}
