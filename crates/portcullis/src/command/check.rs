//! `portcullis check`.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, Error, v1};

use super::schema::sendable;
use super::{consistency, revision};
use crate::args::Check;

/// Runs one check. The exit status reports the decision.
pub(crate) async fn run(client: &Client, output: Output, check: Check) -> anyhow::Result<ExitCode> {
    let item = Some(v1::CheckItem {
        subject: check.subject.to_string(),
        permission: check.permission,
        resource: check.resource.to_string(),
        context: check.context.unwrap_or_default(),
    });
    if check.follow {
        return follow(client, output, item, check.heartbeat).await;
    }
    let consistency = consistency(client, check.consistency).await?;
    let decision = if let Some(file) = &check.draft {
        let request = v1::ValidateSchemaRequest { tenant: String::new(), schema: sendable(file)?, item };
        let answer = client.validate_schema(request).await?.explanation.unwrap_or_default();
        output::one(output, &answer, |answer| {
            let mut lines = vec![headline(answer.decision(), &answer.missing, None) + "  (with the draft)"];
            if check.explain {
                lines.extend(steps(answer));
            }
            output::joined(&lines)
        });
        answer.decision()
    } else if check.explain {
        let request = v1::ExplainRequest { tenant: String::new(), item, consistency, relationships: check.with };
        let answer = client.explain(request).await?;
        output::one(output, &answer, |answer| {
            let mut lines = vec![headline(answer.decision(), &answer.missing, answer.evaluation.as_ref())];
            lines.extend(answer.evaluation.as_ref().and_then(|evaluation| evaluation.lease.as_ref()).map(freshness));
            lines.extend(steps(answer));
            output::joined(&lines)
        });
        answer.decision()
    } else {
        let request = v1::CheckRequest { tenant: String::new(), item, consistency };
        let answer = if check.with.is_empty() {
            client.check(request).await?
        } else {
            client.check_contextual(request.with_relationships(check.with)).await?
        };
        output::one(output, &answer, |answer| headline(answer.decision(), &answer.missing, answer.evaluation.as_ref()));
        answer.decision()
    };
    Ok(match decision {
        v1::Decision::Allow => ExitCode::SUCCESS,
        v1::Decision::Deny => ExitCode::from(output::DENIED),
        v1::Decision::Conditional => ExitCode::from(output::CONDITIONAL),
        v1::Decision::Unspecified => ExitCode::from(output::FAILED),
    })
}

/// Prints the decision and its changes. Returns only with an error.
async fn follow(
    client: &Client,
    output: Output,
    item: Option<v1::CheckItem>,
    heartbeat: Option<Duration>,
) -> anyhow::Result<ExitCode> {
    let heartbeat_interval = heartbeat.map(TryInto::try_into).transpose().context("`--heartbeat` is too long")?;
    let mut watch = client.watch_check(v1::WatchCheckRequest { tenant: String::new(), item, heartbeat_interval });
    loop {
        let answer = match watch.changed().await {
            Err(Error::TooOld { most, .. }) => {
                bail!("no node confirmed the decision within {most:?}, which counts as a denial")
            }
            answer => answer.context("the decision is unknown, which counts as a denial")?,
        };
        output::one(output, &answer, |answer| headline(answer.decision(), &answer.missing, answer.evaluation.as_ref()));
    }
}

fn steps(answer: &v1::ExplainResponse) -> impl Iterator<Item = String> {
    answer.steps.iter().map(|step| format!("  {step}")).chain(answer.truncated.then(|| "  … truncated".to_owned()))
}

fn freshness(lease: &v1::LeaseUsed) -> String {
    let of_lease = format!("its lease of epoch {}, {} ms left", lease.epoch, lease.left_ms);
    match lease.by.as_str() {
        "lease" => format!("  answered by the node alone, under {of_lease}"),
        "waited" => format!("  answered by the node after a pending write became visible, under {of_lease}"),
        "leader" => "  the node holds no lease, and obtained a read index from the leader".to_owned(),
        _ => "  stale reads were permitted".to_owned(),
    }
}

fn headline(decision: v1::Decision, missing: &[String], evaluation: Option<&v1::Evaluation>) -> String {
    let word = match decision {
        v1::Decision::Allow => "ALLOW".to_owned(),
        v1::Decision::Deny => "DENY".to_owned(),
        v1::Decision::Conditional => format!("CONDITIONAL (missing: {})", missing.join(", ")),
        v1::Decision::Unspecified => "UNKNOWN".to_owned(),
    };
    let Some(evaluation) = evaluation else { return word };
    let age = if evaluation.age_ms > 0 { format!(", {} ms old", evaluation.age_ms) } else { String::new() };
    format!("{word}  (revision {}, node {}{age})", revision(evaluation.position.as_ref()), evaluation.node)
}
