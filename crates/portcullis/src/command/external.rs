//! `portcullis external`: external subjects and their contract end dates.

use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Subcommand;
use portcullis_client::{Client, v1};
use portcullis_model::{Object, Timestamp};
use portcullis_wire::wire_timestamp;

use super::grants::time;
use super::write_options;
use crate::args::{AsOf, Output, Write, duration};
use crate::output;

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
        #[arg(long, value_name = "TIME|DURATION")]
        until: End,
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
        #[arg(long, value_name = "TIME|DURATION")]
        until: End,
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

/// The end of a contract, as given on the command line.
#[derive(Clone, Copy, Debug)]
pub(crate) enum End {
    At(Timestamp),
    In(Duration),
}

impl FromStr for End {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(time) = text.parse() {
            return Ok(Self::At(time));
        }
        let problem = |_| {
            format!("`{text}` is neither a time nor a duration: use a value such as `2027-01-31T00:00:00Z` or `30d`")
        };
        duration(text).map(Self::In).map_err(problem)
    }
}

impl End {
    /// Resolves the end to a timestamp, using the local clock.
    fn time(self) -> anyhow::Result<Timestamp> {
        Ok(match self {
            Self::At(time) => time,
            Self::In(duration) => {
                let end = SystemTime::now().duration_since(UNIX_EPOCH)?.saturating_add(duration);
                Timestamp(i64::try_from(end.as_millis())?)
            }
        })
    }
}

/// Runs the command.
pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Add { subject, sponsor, until, write } => {
            let request = v1::CreateExternalSubjectRequest {
                tenant,
                subject: subject.to_string(),
                sponsor: sponsor.to_string(),
                until: Some(wire_timestamp(until.time()?)),
                options: Some(write_options(write)),
            };
            let answer = client.create_external_subject(request).await?;
            print(output, &answer.external_subject.unwrap_or_default(), answer.capped_grants);
        }
        Command::Get { subject, as_of } => {
            let (subject, consistency) = (subject.to_string(), super::as_of(&as_of)?);
            let request = v1::GetExternalSubjectRequest { tenant, subject, consistency };
            print(output, &client.get_external_subject(request).await?.external_subject.unwrap_or_default(), 0);
        }
        Command::List { as_of } => {
            let consistency = super::as_of(&as_of)?;
            let mut request =
                v1::ListExternalSubjectsRequest { tenant, consistency, ..v1::ListExternalSubjectsRequest::default() };
            let mut all = Vec::new();
            loop {
                let page = client.list_external_subjects(request.clone()).await?;
                all.extend(page.external_subjects);
                if page.next_page_token.is_empty() {
                    break;
                }
                request.page_token = page.next_page_token;
            }
            output::many(output, &all, &["subject", "sponsor", "until", "reason"], |one| {
                vec![one.subject.clone(), one.sponsor.clone(), until(one), one.reason.clone()]
            });
        }
        Command::Extend { subject, until, sponsor, write } => {
            let request = v1::UpdateExternalSubjectRequest {
                tenant,
                subject: subject.to_string(),
                sponsor: sponsor.map(|sponsor| sponsor.to_string()).unwrap_or_default(),
                until: Some(wire_timestamp(until.time()?)),
                options: Some(write_options(write)),
            };
            let answer = client.update_external_subject(request).await?;
            print(output, &answer.external_subject.unwrap_or_default(), answer.capped_grants);
        }
        Command::Remove { subject, write } => {
            let options = Some(write_options(write));
            let request = v1::DeleteExternalSubjectRequest { tenant, subject: subject.to_string(), options };
            let answer = client.delete_external_subject(request).await?;
            output::one(output, &answer, |_| format!("{subject} is not external any more"));
        }
    }
    Ok(())
}

fn print(output: Output, external: &v1::ExternalSubject, capped: u64) {
    output::one(output, external, |one| {
        let told = format!("{}: external until {}, {} answers for it", one.subject, until(one), one.sponsor);
        match capped {
            0 => told,
            1 => format!("{told}\n1 grant ends sooner"),
            count => format!("{told}\n{count} grants end sooner"),
        }
    });
}

fn until(external: &v1::ExternalSubject) -> String {
    external.until.as_ref().map_or("-".to_owned(), time)
}
