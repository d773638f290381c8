//! `portcullis cluster join-token`.

use std::time::Duration;

use clap::{Args, Subcommand};
use portcullis_cli::values::duration;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_wire::Duration as WireDuration;

use super::write_options;
use crate::args::Write;

/// `portcullis cluster join-token`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a token that admits one node; it is printed once and not stored.
    Create(Create),
    /// List join tokens, without their secrets.
    List,
    /// Revoke a join token.
    Revoke {
        /// Join token id.
        id: String,
        #[command(flatten)]
        write: Write,
    },
}

/// `portcullis cluster join-token create`.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Lifetime of the token; at most one week.
    #[arg(long = "for", value_name = "DURATION", value_parser = duration, default_value = "1h")]
    lasting: Duration,
    #[command(flatten)]
    write: Write,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    match command {
        Command::Create(create) => {
            let lasting = Some(WireDuration::try_from(create.lasting)?);
            let request = v1::CreateJoinTokenRequest { lasting, options: Some(write_options(create.write)) };
            let answer = client.create_join_token(request).await?;
            output::one(output, &answer, |answer| answer.token.clone());
        }
        Command::List => {
            let answer = client.list_join_tokens(v1::ListJoinTokensRequest {}).await?;
            output::many(output, &answer.join_tokens, &["ID", "EXPIRES", "USED BY"], |token| {
                let used_by = if token.used_by == 0 { "-".to_owned() } else { format!("node {}", token.used_by) };
                vec![token.id.clone(), token.expires.as_ref().map_or_else(String::new, super::grants::time), used_by]
            });
        }
        Command::Revoke { id, write } => {
            let request = v1::RevokeJoinTokenRequest { id: id.clone(), options: Some(write_options(write)) };
            let answer = client.revoke_join_token(request).await?;
            output::one(output, &answer, |_| format!("join token {id} is revoked"));
        }
    }
    Ok(())
}
