//! `portcullis transmitter`.

use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Subcommand};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};

use super::write_options;
use crate::args::Write;

/// `portcullis transmitter`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create or replace a transmitter, which pushes its events to `/t/TENANT/ssf/ID` on the HTTP listener.
    Set(Box<Set>),
    /// List the transmitters.
    List,
    /// Delete a transmitter; the effects of its events stay.
    Delete {
        /// Name of the transmitter.
        id: String,
        #[command(flatten)]
        write: Write,
    },
}

/// `portcullis transmitter set`.
#[derive(Debug, Args)]
pub(crate) struct Set {
    /// Name of the transmitter: letters, digits, `-` and `_`.
    id: String,
    /// Exact `iss` of its tokens.
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// Accepted `aud`; `NAME/*` accepts every audience that begins with `NAME/`. Repeat for several.
    #[arg(long, value_name = "AUDIENCE", required = true)]
    audience: Vec<String>,
    /// URL of its keys; by default it is discovered from the issuer.
    #[arg(long, value_name = "URL", conflicts_with = "jwks_file")]
    jwks_url: Option<String>,
    /// File with its public keys, as a JSON Web Key Set; `-` reads standard input.
    #[arg(long, value_name = "FILE")]
    jwks_file: Option<PathBuf>,
    /// Object that an event is about: a template such as `user:{email}`, or `scim` to find a provisioned user. Append
    /// ` from ISSUER…` if subjects have another `iss` than the tokens.
    #[arg(long, value_name = "TEMPLATE", default_value = "user:{sub}")]
    subject: String,
    /// Rule such as `account-disabled=end-elevation,lock`. The actions are end-elevation, not-before, lock, lock:DURATION,
    /// deactivate, risk and risk:SCORE. Repeat for several; any rule replaces all the default ones.
    #[arg(long, value_name = "EVENT=ACTIONS")]
    on: Vec<String>,
    /// Accept pushes without a credential, on the strength of the token's signature alone.
    #[arg(long)]
    signature_only: bool,
    #[command(flatten)]
    write: Write,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Set(set) => {
            let Set { id, issuer, audience, jwks_url, jwks_file, subject, on, signature_only, write } = *set;
            let read = |file: PathBuf| {
                let keys = portcullis_input::read(&file, portcullis_input::SMALL_BYTES_MAX);
                let keys = keys.with_context(|| format!("cannot read `{}`", file.display()))?;
                // Empty keys would be taken for none, and then be discovered.
                anyhow::ensure!(!keys.trim().is_empty(), "`{}` is empty: give a JSON Web Key Set", file.display());
                Ok(keys)
            };
            let jwks_url = jwks_url.unwrap_or_default();
            let jwks = jwks_file.map(read).transpose()?.unwrap_or_default();
            let transmitter =
                v1::Transmitter { id, issuer, audiences: audience, jwks_url, jwks, subject, rules: on, signature_only };
            let request = v1::SetTransmitterRequest {
                tenant,
                transmitter: Some(transmitter),
                options: Some(write_options(write)),
            };
            output::one(output, &client.set_transmitter(request).await?.transmitter.unwrap_or_default(), |one| {
                format!("transmitter {} is set, with these rules:\n  {}", one.id, one.rules.join("\n  "))
            });
        }
        Command::List => {
            let all = client.list_transmitters(v1::ListTransmittersRequest { tenant }).await?.transmitters;
            output::many(output, &all, &["id", "issuer", "audiences", "subject", "credential", "rules"], |one| {
                let credential = if one.signature_only { "optional" } else { "required" };
                let audiences = one.audiences.join(" ");
                let rules = one.rules.join(" ");
                vec![one.id.clone(), one.issuer.clone(), audiences, one.subject.clone(), credential.to_owned(), rules]
            });
        }
        Command::Delete { id, write } => {
            let request = v1::DeleteTransmitterRequest { tenant, id: id.clone(), options: Some(write_options(write)) };
            output::one(output, &client.delete_transmitter(request).await?, |_| format!("transmitter {id} is deleted"));
        }
    }
    Ok(())
}
