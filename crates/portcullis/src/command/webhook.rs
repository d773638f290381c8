//! `portcullis webhook`.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::{Args, Subcommand, ValueEnum};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{EventKind, WebhookId, WebhookUrl};

use super::pages::all_pages;
use super::write_options;
use crate::args::Write;

/// `portcullis webhook`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a webhook that delivers future changes to an HTTP endpoint.
    Create(Create),
    /// List webhooks.
    List,
    /// Show a webhook.
    Get {
        /// Webhook id.
        id: WebhookId,
    },
    /// Delete a webhook and its dead letters.
    Delete {
        /// Webhook id.
        id: WebhookId,
        #[command(flatten)]
        write: Write,
    },
    /// Replace a webhook's signing secret, and keep its pending events. Events are signed with both secrets during `--overlap`.
    RotateSecret(Rotate),
    /// Send a test event to a webhook and print the result.
    Test {
        /// Webhook id.
        id: WebhookId,
    },
    /// List the events that could not be delivered to a webhook.
    DeadLetters {
        /// Webhook id.
        id: WebhookId,
    },
    /// Redeliver a webhook's dead letters, with one attempt each.
    Redeliver {
        /// Webhook id.
        id: WebhookId,
        /// Revisions of the events to redeliver; all by default.
        revisions: Vec<u64>,
        #[command(flatten)]
        write: Write,
    },
}

/// `portcullis webhook create`.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Webhook id.
    id: WebhookId,
    /// Endpoint URL, such as `https://example.org/hook`.
    #[arg(long, value_name = "URL")]
    url: WebhookUrl,
    /// Kind of event to deliver, such as `grant.revoked`; repeatable. All kinds by default.
    #[arg(long = "event", value_name = "KIND")]
    events: Vec<EventKind>,
    /// Format of the events. For `slack`, the URL is that of an incoming webhook, and is stored as a secret.
    #[arg(long, value_enum, default_value_t = Format::Cloudevents)]
    format: Format,
    /// Report a new grant as usable only after this endpoint has accepted its event.
    #[arg(long)]
    confirm: bool,
    /// File containing the signing secret: `whsec_` followed by 24 to 64 bytes in base64. By default a secret is
    /// generated and printed once.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    #[command(flatten)]
    write: Write,
}

/// `portcullis webhook rotate-secret`.
#[derive(Args, Debug)]
pub(crate) struct Rotate {
    /// Webhook id.
    id: WebhookId,
    /// File containing the new secret, or the new URL of a Slack webhook. By default a secret is generated and printed once.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Time during which events are signed with both secrets; 24h by default. Use `0s` if the previous secret has leaked.
    #[arg(long, value_name = "DURATION", value_parser = portcullis_model::parse::duration)]
    overlap: Option<std::time::Duration>,
    #[command(flatten)]
    write: Write,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Cloudevents,
    Slack,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Create(create) => self::create(client, output, create).await?,
        Command::List => {
            let webhooks = client.list_webhooks(v1::ListWebhooksRequest { tenant }).await?.webhooks;
            output::many(output, &webhooks, &["id", "url", "events", "delivered up to", "dead letters"], |webhook| {
                vec![
                    webhook.id.clone(),
                    webhook.url.clone(),
                    kinds(webhook),
                    webhook.told_revision.to_string(),
                    webhook.dead_letters.to_string(),
                ]
            });
        }
        Command::Get { id } => {
            let answer = client.get_webhook(v1::GetWebhookRequest { tenant, id: id.to_string() }).await?;
            output::one(output, &answer.webhook.unwrap_or_default(), |webhook| {
                format!(
                    "webhook {}: {} to {}, delivered through revision {}, {} dead letters, {} discarded",
                    webhook.id,
                    kinds(webhook),
                    webhook.url,
                    webhook.told_revision,
                    webhook.dead_letters,
                    webhook.dead_letters_forgotten
                )
            });
        }
        Command::Delete { id, write } => {
            let options = Some(write_options(write));
            let answer =
                client.delete_webhook(v1::DeleteWebhookRequest { tenant, id: id.to_string(), options }).await?;
            output::one(output, &answer, |_| format!("webhook {id} deleted"));
        }
        Command::RotateSecret(flags) => rotate(client, output, flags).await?,
        Command::Test { id } => {
            let answer = client.test_webhook(v1::TestWebhookRequest { tenant, id: id.to_string() }).await?;
            if !answer.error.is_empty() {
                bail!("delivery to webhook `{id}` failed: {}", answer.error);
            }
            output::one(output, &answer, |answer| format!("webhook {id} accepted event {}", answer.event_id));
        }
        Command::DeadLetters { id } => {
            let letters = dead_letters(client, &id).await?;
            output::many(output, &letters, &["revision", "event", "attempts", "given up", "last error"], |letter| {
                vec![
                    letter.revision.to_string(),
                    letter.event.clone(),
                    letter.attempts.to_string(),
                    letter.given_up_at.as_ref().map_or_else(String::new, super::grants::time),
                    letter.last_error.clone(),
                ]
            });
        }
        Command::Redeliver { id, revisions, write } => {
            let options = Some(write_options(write));
            let request = v1::RedeliverEventsRequest { tenant, id: id.to_string(), revisions, options };
            let answer = client.redeliver_events(request).await?;
            output::one(output, &answer, |answer| match answer.events {
                0 => format!("webhook {id} has no dead letters"),
                1 => "1 event queued for redelivery".to_owned(),
                count => format!("{count} events queued for redelivery"),
            });
        }
    }
    Ok(())
}

async fn create(client: &Client, output: Output, create: Create) -> anyhow::Result<()> {
    if create.format == Format::Slack && (create.confirm || create.secret_file.is_some()) {
        bail!("--format: Slack neither confirms grants nor verifies signatures: omit --confirm and --secret-file");
    }
    let secret = create.secret_file.as_deref().map(read_secret).transpose()?.unwrap_or_default();
    let request = v1::CreateWebhookRequest {
        tenant: String::new(),
        id: create.id.to_string(),
        url: create.url.to_string(),
        events: create.events.iter().map(ToString::to_string).collect(),
        secret,
        confirms: create.confirm,
        options: Some(write_options(create.write)),
        format: match create.format {
            Format::Cloudevents => v1::create_webhook_request::Format::Unspecified.into(),
            Format::Slack => v1::create_webhook_request::Format::Slack.into(),
        },
    };
    let answer = client.create_webhook(request).await?;
    output::one(output, &answer, |answer| match answer.secret.as_str() {
        "" => format!("webhook {} created", create.id),
        secret => secret.to_owned(),
    });
    Ok(())
}

async fn rotate(client: &Client, output: Output, flags: Rotate) -> anyhow::Result<()> {
    let Rotate { id, secret_file, overlap, write } = flags;
    let request = v1::RotateWebhookSecretRequest {
        tenant: String::new(),
        id: id.to_string(),
        secret: secret_file.as_deref().map(read_secret).transpose()?.unwrap_or_default(),
        overlap: overlap.map(super::grants::wire_duration).transpose()?,
        options: Some(write_options(write)),
    };
    output::one(output, &client.rotate_webhook_secret(request).await?, |answer| match answer.secret.as_str() {
        "" => format!("the secret of webhook {id} is replaced"),
        secret => secret.to_owned(),
    });
    Ok(())
}

/// Rejects an empty file, which would unexpectedly cause a secret to be generated.
fn read_secret(path: &Path) -> anyhow::Result<String> {
    let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX);
    let text = text.with_context(|| format!("--secret-file: cannot read `{}`", path.display()))?;
    match text.trim() {
        "" => bail!("--secret-file: `{}` is empty: omit the flag to generate a secret", path.display()),
        secret => Ok(secret.to_owned()),
    }
}

async fn dead_letters(client: &Client, id: &WebhookId) -> anyhow::Result<Vec<v1::DeadLetter>> {
    let request = v1::ListDeadLettersRequest { id: id.to_string(), ..Default::default() };
    Ok(all_pages!(client.list_dead_letters(request).dead_letters)?)
}

fn kinds(webhook: &v1::Webhook) -> String {
    if webhook.events.is_empty() { "all events".to_owned() } else { webhook.events.join(" ") }
}
