//! `portcullis key`, `not-before` and `whoami`.

use std::time::Duration;

use clap::{Args, Subcommand};
use portcullis_cli::values::{self, duration};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{KeyId, Object, RoleId, TenantId, Timestamp};
use portcullis_wire::{Duration as WireDuration, wire_timestamp};
use v1::create_api_key_request::Until;

use super::grants::time;
use super::pages::all_pages;
use super::write_options;
use crate::args::Write;

/// `portcullis key`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create an API key; it is printed once and not stored.
    Create(Create),
    /// List valid API keys, without their secrets.
    List {
        /// Only keys that act for this subject.
        #[arg(long, value_name = "SUBJECT")]
        subject: Option<Object>,
    },
    /// Add a second secret to a key and print it once; both are valid until one is revoked.
    Rotate {
        /// Key id: the characters between `pcl_` and the next `_`.
        id: KeyId,
        #[command(flatten)]
        write: Write,
    },
    /// Revoke a key; returns once no node accepts it.
    Revoke {
        /// Key id: the characters between `pcl_` and the next `_`.
        id: KeyId,
        /// Number of a single secret to revoke, as shown by `key list`.
        #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
        secret: u32,
        #[command(flatten)]
        write: Write,
    },
}

/// `portcullis key create`.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Subject that the key acts for, such as `service:billing`.
    subject: Object,
    /// Role in the `system` tenant that limits the key's permissions, such as `reader`; by default the key has all of
    /// its subject's permissions.
    #[arg(long, value_name = "ROLE")]
    role: Option<RoleId>,
    /// Tenant of the key's calls that name none. It neither gives nor limits permissions.
    #[arg(long, value_name = "TENANT")]
    default_tenant: Option<TenantId>,
    /// Lifetime of the key.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration, conflicts_with = "until")]
    duration: Option<Duration>,
    /// Expiry time.
    #[arg(long, value_name = "TIME", value_parser = values::time)]
    until: Option<Timestamp>,
    #[command(flatten)]
    write: Write,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Create(create) => {
            let until = match (create.duration, create.until) {
                (Some(duration), _) => Some(Until::Duration(WireDuration::try_from(duration)?)),
                (None, Some(end)) => Some(Until::End(wire_timestamp(end))),
                (None, None) => None,
            };
            let request = v1::CreateApiKeyRequest {
                subject: create.subject.to_string(),
                role: create.role.as_ref().map_or_default(ToString::to_string),
                until,
                options: Some(write_options(create.write)),
                default_tenant: create.default_tenant.map_or_default(String::from),
            };
            let answer = client.create_api_key(request).await?;
            output::one(output, &answer, |answer| answer.key.clone());
        }
        Command::List { subject } => {
            let subject = subject.as_ref().map_or_default(ToString::to_string);
            let keys = list(client, subject).await?;
            let header =
                ["ID", "SECRET", "ACTS FOR", "ROLE", "EXPIRES", "CREATED", "BY", "LAST USED", "DEFAULT TENANT"];
            output::many(output, &keys, &header, row);
        }
        Command::Rotate { id, write } => {
            let request = v1::RotateApiKeyRequest { id: id.to_string(), options: Some(write_options(write)) };
            let answer = client.rotate_api_key(request).await?;
            output::one(output, &answer, |answer| answer.key.clone());
        }
        Command::Revoke { id, secret, write } => {
            let request = v1::RevokeApiKeyRequest { id: id.to_string(), secret, options: Some(write_options(write)) };
            let answer = client.revoke_api_key(request).await?;
            output::one(output, &answer, |answer| match answer.secrets.len() {
                0 => format!("key {id} had no valid secret"),
                1 => format!("1 secret of key {id} is revoked"),
                count => format!("{count} secrets of key {id} are revoked"),
            });
        }
    }
    Ok(())
}

async fn list(client: &Client, subject: String) -> anyhow::Result<Vec<v1::ApiKey>> {
    let request = v1::ListApiKeysRequest { subject, ..Default::default() };
    Ok(all_pages!(client.list_api_keys(request).api_keys)?)
}

fn row(key: &v1::ApiKey) -> Vec<String> {
    let at = |given: Option<&portcullis_wire::Timestamp>| given.map_or_else(|| "-".to_owned(), time);
    vec![
        key.id.clone(),
        key.secret.to_string(),
        key.subject.clone(),
        key.role.clone(),
        at(key.expires.as_ref()),
        at(key.created_at.as_ref()),
        key.created_by.as_ref().map_or_default(|by| by.caller.clone()),
        at(key.last_used_at.as_ref()),
        if key.default_tenant.is_empty() { "-".to_owned() } else { key.default_tenant.clone() },
    ]
}

/// `portcullis not-before`.
#[derive(Debug, Subcommand)]
pub(crate) enum NotBefore {
    /// Set the time before which a subject's certificates and tokens are invalid. API keys are unaffected: revoke them
    /// instead.
    Set {
        /// Subject of the certificates and tokens.
        subject: Object,
        /// Earliest accepted issue time; by default the current time.
        #[arg(value_parser = values::time)]
        time: Option<Timestamp>,
        #[command(flatten)]
        write: Write,
    },
}

/// Runs `portcullis not-before`.
pub(crate) async fn set_not_before(client: &Client, output: Output, command: NotBefore) -> anyhow::Result<()> {
    let NotBefore::Set { subject, time, write } = command;
    let options = Some(write_options(write));
    let request = v1::SetNotBeforeRequest { subject: subject.to_string(), time: time.map(wire_timestamp), options };
    let answer = client.set_not_before(request).await?;
    output::one(output, &answer, |_| format!("{subject} must authenticate with newer credentials"));
    Ok(())
}

pub(crate) async fn who_am_i(client: &Client, output: Output) -> anyhow::Result<()> {
    let answer = client.who_am_i(v1::WhoAmIRequest::default()).await?;
    output::one(output, &answer, |answer| {
        let actor = answer.actor.clone().unwrap_or_default();
        let other = if actor.on_behalf_of.is_empty() { String::new() } else { format!(" for {}", actor.on_behalf_of) };
        let groups =
            if answer.groups.is_empty() { String::new() } else { format!("\nin {}", answer.groups.join(", ")) };
        let rights = if answer.rights.is_empty() { "nothing".to_owned() } else { answer.rights.join(", ") };
        format!("{}{other}\nauthenticated by: {}{groups}\npermissions: {rights}", actor.caller, actor.verified)
    });
    Ok(())
}
