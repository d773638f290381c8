//! `portcullis external`: external subjects and their contract end dates.

use clap::Subcommand;
use portcullis_cli::values::{Deadline, deadline, now};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{Object, Timestamp};
use portcullis_wire::wire_timestamp;

use super::grants::time;
use super::pages::all_pages;
use super::write_options;
use crate::args::{AsOf, Write};

/// `portcullis external`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Register a subject as external; its grants end no later than its contract.
    Add {
        /// Subject to register.
        subject: Object,
        /// Sponsor responsible for the subject; must not be external.
        #[arg(long, value_name = "SUBJECT")]
        sponsor: Object,
        /// End of the contract, as a time or a duration from now.
        #[arg(long, value_name = "TIME|DURATION", value_parser = end)]
        until: Timestamp,
        #[command(flatten)]
        write: Write,
    },
    /// Show an external subject.
    Get {
        /// External subject.
        subject: Object,
        #[command(flatten)]
        as_of: AsOf,
    },
    /// List external subjects.
    List {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Change the end of a contract. A later end does not extend existing grants.
    Extend {
        /// External subject.
        subject: Object,
        /// New end of the contract, as a time or a duration from now.
        #[arg(long, value_name = "TIME|DURATION", value_parser = end)]
        until: Timestamp,
        /// New sponsor.
        #[arg(long, value_name = "SUBJECT")]
        sponsor: Option<Object>,
        #[command(flatten)]
        write: Write,
    },
    /// Unregister an external subject. Its grants are unchanged.
    Remove {
        /// External subject.
        subject: Object,
        #[command(flatten)]
        write: Write,
    },
}

/// Parses the end of a contract. A duration counts from the current time, by the local clock.
fn end(text: &str) -> anyhow::Result<Timestamp> {
    Ok(match deadline(text)? {
        Deadline::At(time) => time,
        Deadline::After(duration) => now().plus_ms(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)),
    })
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Add { subject, sponsor, until, write } => {
            let request = v1::CreateExternalSubjectRequest {
                tenant,
                subject: subject.to_string(),
                sponsor: sponsor.to_string(),
                until: Some(wire_timestamp(until)),
                options: Some(write_options(write)),
            };
            let answer = client.create_external_subject(request).await?;
            print(output, &answer.external_subject.unwrap_or_default(), answer.capped_grants);
        }
        Command::Get { subject, as_of } => {
            let subject = subject.to_string();
            let consistency = super::as_of(client, &as_of).await?;
            let request = v1::GetExternalSubjectRequest { tenant, subject, consistency };
            print(output, &client.get_external_subject(request).await?.external_subject.unwrap_or_default(), 0);
        }
        Command::List { as_of } => {
            let consistency = super::as_of(client, &as_of).await?;
            let request =
                v1::ListExternalSubjectsRequest { tenant, consistency, ..v1::ListExternalSubjectsRequest::default() };
            let all = all_pages!(client.list_external_subjects(request).external_subjects)?;
            output::many(output, &all, &["subject", "sponsor", "until", "reason"], |one| {
                vec![one.subject.clone(), one.sponsor.clone(), until(one), one.reason.clone()]
            });
        }
        Command::Extend { subject, until, sponsor, write } => {
            let request = v1::UpdateExternalSubjectRequest {
                tenant,
                subject: subject.to_string(),
                sponsor: sponsor.map_or_default(|sponsor| sponsor.to_string()),
                until: Some(wire_timestamp(until)),
                options: Some(write_options(write)),
            };
            let answer = client.update_external_subject(request).await?;
            print(output, &answer.external_subject.unwrap_or_default(), answer.capped_grants);
        }
        Command::Remove { subject, write } => {
            let options = Some(write_options(write));
            let request = v1::DeleteExternalSubjectRequest { tenant, subject: subject.to_string(), options };
            let answer = client.delete_external_subject(request).await?;
            output::one(output, &answer, |_| format!("{subject} is no longer external"));
        }
    }
    Ok(())
}

fn print(output: Output, external: &v1::ExternalSubject, capped: u64) {
    output::one(output, external, |one| {
        let text = format!("{}: external until {}, sponsored by {}", one.subject, until(one), one.sponsor);
        match capped {
            0 => text,
            1 => format!("{text}\n1 grant ends sooner"),
            count => format!("{text}\n{count} grants end sooner"),
        }
    });
}

fn until(external: &v1::ExternalSubject) -> String {
    external.until.as_ref().map_or("-".to_owned(), time)
}
