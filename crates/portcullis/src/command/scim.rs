//! `portcullis scim`.

use clap::Subcommand;
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};

use super::write_options;
use crate::args::Write;

/// `portcullis scim`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Serve SCIM 2.0 at `/t/TENANT/scim/v2` on the HTTP listener, or change how new users and groups are named.
    Enable {
        /// Object of a new user, with the placeholders `userName`, `externalId`, `email` and `id`; initially `user:{userName}`.
        #[arg(long, value_name = "TEMPLATE")]
        user: Option<String>,
        /// Object of a new group, with the placeholders `displayName`, `externalId` and `id`; initially `group:{displayName}`.
        #[arg(long, value_name = "TEMPLATE")]
        group: Option<String>,
        /// Relation that holds the members of a new group; initially `member`.
        #[arg(long, value_name = "RELATION")]
        relation: Option<String>,
        #[command(flatten)]
        write: Write,
    },
    /// Stop serving SCIM and forget its settings; users, groups, memberships and deactivations stay.
    Disable {
        #[command(flatten)]
        write: Write,
    },
    /// Show the settings, and the number of provisioned users and groups.
    Status,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    let (settings, write) = match command {
        Command::Enable { user, group, relation, write } => {
            let [user, group, relation] = [user, group, relation].map(Option::unwrap_or_default);
            (Some(v1::ScimSettings { user, group, relation }), write)
        }
        Command::Disable { write } => (None, write),
        Command::Status => {
            output::one(output, &client.get_scim(v1::GetScimRequest { tenant }).await?, |status| {
                format!("{}\nusers: {}, groups: {}", describe(status.settings.as_ref()), status.users, status.groups)
            });
            return Ok(());
        }
    };
    let request =
        v1::SetScimRequest { tenant, enabled: settings.is_some(), settings, options: Some(write_options(write)) };
    output::one(output, &client.set_scim(request).await?, |answer| describe(answer.settings.as_ref()));
    Ok(())
}

fn describe(settings: Option<&v1::ScimSettings>) -> String {
    match settings {
        Some(v1::ScimSettings { user, group, relation }) => {
            format!("SCIM is enabled: users are {user}, and groups are {group}#{relation}")
        }
        None => "SCIM is disabled".to_owned(),
    }
}
