//! `portcullis role`.

use clap::Subcommand;
use portcullis_client::{Client, v1};
use portcullis_model::RoleId;

use super::write_options;
use crate::args::{AsOf, Output, RoleContents, Write};
use crate::output;

/// `portcullis role`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a role.
    Create {
        /// Role id.
        id: RoleId,
        #[command(flatten)]
        contents: RoleContents,
        /// Restriction of the role to grants requested through an entitlement.
        #[arg(long)]
        elevated_only: bool,
        #[command(flatten)]
        write: Write,
    },
    /// Show a role.
    Get {
        /// Role id.
        id: RoleId,
        #[command(flatten)]
        as_of: AsOf,
    },
    /// List roles.
    List {
        #[command(flatten)]
        as_of: AsOf,
    },
    /// Replace a role's permissions and inherited roles; affects every grant of the role.
    Update {
        /// Role id.
        id: RoleId,
        #[command(flatten)]
        contents: RoleContents,
        /// Restriction of the role to grants requested through an entitlement; `=false` lifts it. Unchanged if omitted.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        elevated_only: Option<bool>,
        #[command(flatten)]
        write: Write,
    },
    /// Delete an unused role.
    Delete {
        /// Role id.
        id: RoleId,
        #[command(flatten)]
        write: Write,
    },
}

/// Runs the command.
pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Create { id, contents, elevated_only, write } => {
            let options = Some(write_options(write));
            let (permissions, inherits) = texts(&contents);
            let request =
                v1::CreateRoleRequest { tenant, id: id.to_string(), permissions, inherits, elevated_only, options };
            print(output, &client.create_role(request).await?.role.unwrap_or_default());
        }
        Command::Get { id, as_of } => {
            let consistency = super::as_of(&as_of)?;
            let request = v1::GetRoleRequest { tenant, id: id.to_string(), consistency };
            print(output, &client.get_role(request).await?.role.unwrap_or_default());
        }
        Command::List { as_of } => {
            let consistency = super::as_of(&as_of)?;
            let mut request = v1::ListRolesRequest { tenant, consistency, ..v1::ListRolesRequest::default() };
            let mut roles = Vec::new();
            loop {
                let page = client.list_roles(request.clone()).await?;
                roles.extend(page.roles);
                if page.next_page_token.is_empty() {
                    break;
                }
                request.page_token = page.next_page_token;
            }
            output::many(output, &roles, &["id", "permissions", "inherits", "to be had"], |role| {
                let how = if role.elevated_only { "by asking only" } else { "by any grant" };
                vec![role.id.clone(), role.permissions.join(" "), role.inherits.join(" "), how.to_owned()]
            });
        }
        Command::Update { id, contents, elevated_only, write } => {
            let options = Some(write_options(write));
            let (permissions, inherits) = texts(&contents);
            let request =
                v1::UpdateRoleRequest { tenant, id: id.to_string(), permissions, inherits, elevated_only, options };
            let answer = client.update_role(request).await?;
            output::one(output, &answer, |answer| {
                let role = answer.role.as_ref().map(told).unwrap_or_default();
                match answer.dormant_grants {
                    0 => role,
                    1 => format!("{role}\n1 grant that nobody asked for gives nothing from now on"),
                    count => format!("{role}\n{count} grants that nobody asked for give nothing from now on"),
                }
            });
        }
        Command::Delete { id, write } => {
            let request = v1::DeleteRoleRequest { tenant, id: id.to_string(), options: Some(write_options(write)) };
            let answer = client.delete_role(request).await?;
            output::one(output, &answer, |_| format!("role {id} deleted"));
        }
    }
    Ok(())
}

fn texts(contents: &RoleContents) -> (Vec<String>, Vec<String>) {
    let permissions = contents.permissions.iter().map(ToString::to_string).collect();
    (permissions, contents.inherits.iter().map(ToString::to_string).collect())
}

fn print(output: Output, role: &v1::Role) {
    output::one(output, role, told);
}

fn told(role: &v1::Role) -> String {
    let mut text = format!("role {}: {}", role.id, role.permissions.join(" "));
    if !role.inherits.is_empty() {
        text = format!("{text} (inherits {})", role.inherits.join(" "));
    }
    if role.elevated_only {
        text.push_str(", elevated only");
    }
    text
}
