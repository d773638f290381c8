//! `portcullis role`.

use clap::{Args, Subcommand, ValueEnum};
use portcullis_cli::{Output, output};
use portcullis_client::{Client, v1};
use portcullis_model::{PermissionPattern, RoleId};
use portcullis_wire::FieldMask;

use super::pages::all_pages;
use super::write_options;
use crate::args::{AsOf, RoleContents, Write};

/// `portcullis role`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a role.
    Create {
        /// Role id.
        id: RoleId,
        #[command(flatten)]
        contents: RoleContents,
        /// Allow only grants that are requested through an entitlement.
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
        /// Allow only grants that are requested through an entitlement; `=false` lifts it. Unchanged if omitted.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        elevated_only: Option<bool>,
        #[command(flatten)]
        write: Write,
    },
    /// Change some of a role's permissions and inherited roles, and keep the rest.
    Edit(Box<Edit>),
    /// Delete an unused role.
    Delete {
        /// Role id.
        id: RoleId,
        #[command(flatten)]
        write: Write,
    },
}

/// `portcullis role edit`.
#[derive(Args, Debug)]
pub(crate) struct Edit {
    /// Role id.
    id: RoleId,
    /// Permission to add; repeatable.
    #[arg(long, value_name = "TYPE#PERMISSION", num_args = 1..)]
    add_permission: Vec<PermissionPattern>,
    /// Permission to remove; repeatable.
    #[arg(long, value_name = "TYPE#PERMISSION", num_args = 1..)]
    remove_permission: Vec<PermissionPattern>,
    /// Role to inherit in addition; repeatable.
    #[arg(long, value_name = "ROLE", num_args = 1..)]
    add_inherits: Vec<RoleId>,
    /// Role to stop inheriting; repeatable.
    #[arg(long, value_name = "ROLE", num_args = 1..)]
    remove_inherits: Vec<RoleId>,
    /// Permissions that replace all current ones.
    #[arg(long, value_name = "TYPE#PERMISSION", num_args = 1..)]
    permission: Vec<PermissionPattern>,
    /// Inherited roles that replace all current ones.
    #[arg(long, value_name = "ROLE", num_args = 1..)]
    inherits: Vec<RoleId>,
    /// Remove all permissions, or all inherited roles; repeatable.
    #[arg(long, value_name = "LIST")]
    clear: Vec<List>,
    /// Allow only grants that are requested through an entitlement; `=false` lifts it.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    elevated_only: Option<bool>,
    #[command(flatten)]
    write: Write,
}

/// A list of a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum List {
    /// The direct permissions.
    Permissions,
    /// The inherited roles.
    Inherits,
}

pub(crate) async fn run(client: &Client, output: Output, command: Command) -> anyhow::Result<()> {
    let tenant = String::new();
    match command {
        Command::Create { id, contents, elevated_only, write } => {
            let options = Some(write_options(write));
            let (permissions, inherits) = texts(&contents);
            let request =
                v1::CreateRoleRequest { tenant, id: id.to_string(), permissions, inherits, elevated_only, options };
            let answer = client.create_role(request).await?;
            print(output, &answer.role.unwrap_or_default());
            output::warnings(&answer.warnings);
        }
        Command::Get { id, as_of } => {
            let consistency = super::as_of(client, &as_of).await?;
            let request = v1::GetRoleRequest { tenant, id: id.to_string(), consistency };
            print(output, &client.get_role(request).await?.role.unwrap_or_default());
        }
        Command::List { as_of } => {
            let consistency = super::as_of(client, &as_of).await?;
            let request = v1::ListRolesRequest { tenant, consistency, ..v1::ListRolesRequest::default() };
            let roles = all_pages!(client.list_roles(request).roles)?;
            output::many(output, &roles, &["id", "permissions", "inherits", "granted by"], |role| {
                let how = if role.elevated_only { "request only" } else { "grant or request" };
                vec![role.id.clone(), role.permissions.join(" "), role.inherits.join(" "), how.to_owned()]
            });
        }
        Command::Update { id, contents, elevated_only, write } => {
            let options = Some(write_options(write));
            let (permissions, inherits) = texts(&contents);
            let paths = ["permissions", "inherits"].into_iter().chain(elevated_only.map(|_| "elevated_only"));
            let request = v1::EditRoleRequest {
                id: id.to_string(),
                update_mask: Some(FieldMask { paths: paths.map(str::to_owned).collect() }),
                permissions,
                inherits,
                elevated_only: elevated_only.unwrap_or_default(),
                options,
                ..Default::default()
            };
            edit(client, output, request).await?;
        }
        Command::Edit(flags) => edit(client, output, edit_request(*flags)?).await?,
        Command::Delete { id, write } => {
            let request = v1::DeleteRoleRequest { tenant, id: id.to_string(), options: Some(write_options(write)) };
            let answer = client.delete_role(request).await?;
            output::one(output, &answer, |_| format!("role {id} deleted"));
        }
    }
    Ok(())
}

async fn edit(client: &Client, output: Output, request: v1::EditRoleRequest) -> anyhow::Result<()> {
    let answer = client.edit_role(request).await?;
    output::one(output, &answer, |answer| changed(answer.role.as_ref(), answer.dormant_grants));
    output::warnings(&answer.warnings);
    Ok(())
}

fn edit_request(edit: Edit) -> anyhow::Result<v1::EditRoleRequest> {
    fn all(entries: &[impl ToString]) -> Vec<String> {
        entries.iter().map(ToString::to_string).collect()
    }
    let mut paths = Vec::new();
    let lists = [
        ("permissions", List::Permissions, !edit.permission.is_empty()),
        ("inherits", List::Inherits, !edit.inherits.is_empty()),
    ];
    for (name, list, is_set) in lists {
        let is_cleared = edit.clear.contains(&list);
        anyhow::ensure!(!(is_set && is_cleared), "--clear: `{name}` is also given a value: choose one");
        if is_set || is_cleared {
            paths.push(name.to_owned());
        }
    }
    paths.extend(edit.elevated_only.map(|_| "elevated_only".to_owned()));
    Ok(v1::EditRoleRequest {
        tenant: String::new(),
        id: edit.id.to_string(),
        update_mask: Some(FieldMask { paths }),
        permissions: all(&edit.permission),
        inherits: all(&edit.inherits),
        elevated_only: edit.elevated_only.unwrap_or_default(),
        add_permissions: all(&edit.add_permission),
        remove_permissions: all(&edit.remove_permission),
        add_inherits: all(&edit.add_inherits),
        remove_inherits: all(&edit.remove_inherits),
        options: Some(write_options(edit.write)),
    })
}

/// Formats a changed role, and the number of grants that the change made dormant.
fn changed(role: Option<&v1::Role>, dormant: u64) -> String {
    let role = role.map_or_default(describe);
    match dormant {
        0 => role,
        1 => format!("{role}\n1 standing grant is now dormant"),
        count => format!("{role}\n{count} standing grants are now dormant"),
    }
}

fn texts(contents: &RoleContents) -> (Vec<String>, Vec<String>) {
    let permissions = contents.permissions.iter().map(ToString::to_string).collect();
    (permissions, contents.inherits.iter().map(ToString::to_string).collect())
}

fn print(output: Output, role: &v1::Role) {
    output::one(output, role, describe);
}

fn describe(role: &v1::Role) -> String {
    let mut text = format!("role {}: {}", role.id, role.permissions.join(" "));
    if !role.inherits.is_empty() {
        text = format!("{text} (inherits {})", role.inherits.join(" "));
    }
    if role.elevated_only {
        text.push_str(", elevated only");
    }
    text
}
