//! `portcullis risk`.

use clap::Subcommand;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{Object, limit};

use super::grants::time;
use super::pages::all_pages;
use super::write_options;
use crate::args::{AsOf, Write};

/// `portcullis risk`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Set a subject's risk score; returns once no node uses the previous score.
    Set {
        /// Subject, such as `user:alice`.
        subject: Object,
        /// Score, from 0 (no risk) to 100.
        #[arg(value_parser = clap::value_parser!(u32).range(..=i64::from(limit::RISK_SCORE_MAX)))]
        score: u32,
        #[command(flatten)]
        write: Write,
    },
    /// Show the risk score of a subject.
    Get {
        /// Subject, such as `user:alice`.
        subject: Object,
        #[command(flatten)]
        as_of: AsOf,
    },
    /// List risk scores.
    List {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Remove a subject's risk score.
    Remove {
        /// Subject, such as `user:alice`.
        subject: Object,
        #[command(flatten)]
        write: Write,
    },
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Set { subject, score, write } => {
            let options = Some(write_options(write));
            let request = v1::SetRiskScoreRequest { tenant, subject: subject.to_string(), score, options };
            let answer = client.set_risk_score(request).await?;
            output::one(output, &answer, |_| format!("the risk score of {subject} is {score}"));
        }
        Command::Get { subject, as_of } => {
            let consistency = super::as_of(client, &as_of).await?;
            let request = v1::GetRiskScoreRequest { tenant, subject: subject.to_string(), consistency };
            let answer = client.get_risk_score(request).await?;
            output::one(output, &answer.risk_score.unwrap_or_default(), |risk| {
                let since = risk.scored_at.as_ref().map_or_default(|at| format!(" since {}", time(at)));
                format!("{}: {}{since}", risk.subject, risk.score)
            });
        }
        Command::List { as_of } => {
            let consistency = super::as_of(client, &as_of).await?;
            let request = v1::ListRiskScoresRequest { tenant, consistency, ..v1::ListRiskScoresRequest::default() };
            let scores = all_pages!(client.list_risk_scores(request).risk_scores)?;
            output::many(output, &scores, &["subject", "score", "since"], |risk| {
                let since = risk.scored_at.as_ref().map_or("-".to_owned(), time);
                vec![risk.subject.clone(), risk.score.to_string(), since]
            });
        }
        Command::Remove { subject, write } => {
            let options = Some(write_options(write));
            let request = v1::DeleteRiskScoreRequest { tenant, subject: subject.to_string(), options };
            let answer = client.delete_risk_score(request).await?;
            output::one(output, &answer, |_| format!("the risk score of {subject} is removed"));
        }
    }
    Ok(())
}
