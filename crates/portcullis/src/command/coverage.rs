//! Says on standard error what a restriction covers. The restriction is in force by then, so nothing here fails a command.

use std::time::Duration;

use portcullis_cli::output;
use portcullis_client::{Client, v1};
use tokio::time::{Instant, timeout_at};

/// How long a command waits for this, in all tenants together.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn of_lock(target: &impl ToString) -> v1::GetCoverageRequest {
    v1::GetCoverageRequest { target: target.to_string(), ..v1::GetCoverageRequest::default() }
}

pub(super) fn of_subject(subject: &impl ToString) -> v1::GetCoverageRequest {
    v1::GetCoverageRequest { subject_only: true, ..of_lock(subject) }
}

pub(super) async fn report(client: &Client, request: v1::GetCoverageRequest) {
    let Some(coverage) = read(client, request, Instant::now() + TIMEOUT).await else { return };
    eprintln!("{}{}", if coverage.covers_nothing { "warning: " } else { "" }, output::inline(&coverage.summary));
    output::warnings(&coverage.near_misses);
}

/// Prints only the near misses, for a command that has listed what it covers.
pub(super) async fn report_near_misses(client: &Client, request: v1::GetCoverageRequest) {
    if let Some(coverage) = read(client, request, Instant::now() + TIMEOUT).await {
        output::warnings(&coverage.near_misses);
    }
}

/// Reports on a lock in many tenants. Most of them do not know the name, which is worth a warning only if none does.
pub(super) async fn report_lock_in(client: &Client, tenants: &[&str], target: &str) {
    let deadline = Instant::now() + TIMEOUT;
    let mut covers_nothing = true;
    let mut near_misses = Vec::new();
    for tenant in tenants {
        let request = v1::GetCoverageRequest { skip_other_tenants: true, ..of_lock(&target) };
        let Some(coverage) = read(&client.for_tenant(tenant), request, deadline).await else { return };
        if coverage.covers_nothing {
            near_misses.extend(coverage.near_misses);
        } else {
            covers_nothing = false;
            eprintln!("{}", output::inline(&coverage.summary));
            output::warnings(&coverage.near_misses);
        }
    }
    if covers_nothing {
        near_misses.sort();
        near_misses.dedup();
        output::warnings(&[format!("nothing in any tenant names `{target}`, so no grant or relationship is covered")]);
        output::warnings(&near_misses);
    }
}

async fn read(client: &Client, request: v1::GetCoverageRequest, deadline: Instant) -> Option<v1::GetCoverageResponse> {
    let coverage = async {
        // A refused call would be recorded against an operator who may only revoke.
        let caller = client.who_am_i(v1::WhoAmIRequest { tenant: request.tenant.clone() }).await?;
        let may_read = caller.rights.iter().any(|right| right == "read");
        if may_read { client.get_coverage(request).await.map(Some) } else { Ok(None) }
    };
    let why = match timeout_at(deadline, coverage).await {
        Ok(Ok(Some(coverage))) => return Some(coverage),
        Ok(Ok(None)) => "that needs the right `read`".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the search took too long".to_owned(),
    };
    output::warnings(&[format!("cannot tell what the restriction covers, so check its name: {why}")]);
    None
}
