//! `portcullis sod`: separation of duty.

use clap::{Args, Subcommand};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{RoleId, SeparationId};

use super::write_options;
use crate::args::{AsOf, Write};

/// `portcullis sod`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a rule that limits how many of a set of roles one subject may hold.
    Create {
        /// Rule id.
        id: SeparationId,
        /// Roles to separate, comma-separated.
        #[arg(long, value_name = "ROLE,…", value_delimiter = ',', required = true)]
        roles: Vec<RoleId>,
        /// Maximum number of these roles per subject.
        #[arg(long, value_name = "N", default_value = "1")]
        max: std::num::NonZeroU32,
        #[command(flatten)]
        kind: Kind,
        #[command(flatten)]
        write: Write,
    },
    /// List separation-of-duty rules.
    List {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Delete a separation-of-duty rule.
    Delete {
        /// Rule id.
        id: SeparationId,
        #[command(flatten)]
        write: Write,
    },
}

/// The kind of separation.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Kind {
    /// Static separation: grants conflict regardless of when they start and end.
    #[arg(long = "static")]
    is_static: bool,
    /// Dynamic separation: grants conflict only if they overlap in time.
    #[arg(long = "dynamic")]
    is_dynamic: bool,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Create { id, roles, max, kind, write } => {
            let kind = if kind.is_static { v1::separation::Kind::Static } else { v1::separation::Kind::Dynamic };
            let separation = v1::Separation {
                id: id.to_string(),
                roles: roles.iter().map(ToString::to_string).collect(),
                max: max.get(),
                kind: kind.into(),
            };
            let text = describe(&separation);
            let separation = Some(separation);
            let options = Some(write_options(write));
            let request = v1::CreateSeparationRequest { tenant, separation, options };
            output::one(output, &client.create_separation(request).await?, |_| text);
        }
        Command::List { as_of } => {
            let request = v1::ListSeparationsRequest { tenant, consistency: super::as_of(client, &as_of).await? };
            let answer = client.list_separations(request).await?;
            output::many(output, &answer.separations, &["id", "roles", "at most", "kind"], |one| {
                vec![one.id.clone(), one.roles.join(" "), one.max.to_string(), kind_text(one).to_owned()]
            });
        }
        Command::Delete { id, write } => {
            let request =
                v1::DeleteSeparationRequest { tenant, id: id.to_string(), options: Some(write_options(write)) };
            output::one(output, &client.delete_separation(request).await?, |_| format!("separation {id} deleted"));
        }
    }
    Ok(())
}

fn describe(one: &v1::Separation) -> String {
    format!("{}: at most {} of {}, {}", one.id, one.max, one.roles.join(" "), kind_text(one))
}

fn kind_text(one: &v1::Separation) -> &'static str {
    if one.kind() == v1::separation::Kind::Static { "static" } else { "dynamic" }
}
