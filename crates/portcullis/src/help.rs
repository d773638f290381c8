//! The layout of `--help`: commands grouped by task, and examples.

use std::fmt::Write;

use clap::{Command, CommandFactory};

use crate::command::Cli;
use crate::synonyms;

/// Every visible command, by task.
const GROUPS: &[(&str, &[&str])] = &[
    ("Get started", &["demo", "dev"]),
    ("Check access", &["check", "lookup", "who", "watch"]),
    ("Grant and revoke", &["grant", "revoke", "grants", "lock", "offboard", "deactivation", "relationship", "undo"]),
    ("Model", &["role", "schema", "route", "apply", "config-export", "validate", "openfga"]),
    ("Request access", &["request", "exec", "review", "renew", "keepalive", "relinquish", "consume"]),
    ("Mirror to other systems", &["broker", "target", "aws-credentials", "sync"]),
    ("Govern", &["entitlement", "sod", "external", "risk", "access-review", "report", "audit", "webhook"]),
    ("Authenticate", &["key", "not-before", "whoami", "id", "scim", "transmitter"]),
    ("Operate", &["serve", "config", "cluster", "shard", "node", "health", "tenant", "backup", "bench", "verify"]),
    ("Other", &["completion", "man", "version"]),
];

/// Example command lines. Each is shown in the help of its first word.
const EXAMPLES: &[&str] = &[
    "dev",
    "dev --regions us-east,us-east,us-east,eu-west,eu-west,eu-west --root-nodes 3",
    "serve --node-id 1 --data-dir ./node-1",
    "cluster init",
    "cluster status",
    "cluster transfer-leader --shard eu --to 5",
    "shard create eu --regions eu-west",
    "shard status eu",
    "shard block eu service:billing --reason 'leaked key'",
    "tenant create acme --shard eu",
    "node status --data-dir ./node-1",
    "role create viewer --permission 'document#view'",
    "grant user:alice viewer folder:q3 --for 2h --reason 'quarterly close'",
    "grants import access.csv --dry-run",
    "check user:alice view document:plan",
    "revoke GRANT_ID",
    "revoke GRANT_ID --wait-targets",
    "exec deploy --for 10m --reason 'release 1.4' -- ./deploy.sh production",
    "broker --config broker.toml",
    "sync init --database postgresql://sync@db.example.org/app --relation 'document#viewer'",
    "sync run --database postgresql://sync@db.example.org/app",
    "openfga import --from https://fga.example.org --store 01ARZ3NDEKTSV4RRFFQ69G5FAV",
    "aws-credentials deploy --broker https://broker.example.org:8650",
    "revoke --subject user:alice --reason 'left the team'",
    "lock add user:eve --reason 'stolen laptop' --for 24h",
    "offboard user:eve --all-tenants --dry-run",
    "schema write schema.zed",
    "route set read --method GET --path '/documents/{id}' --permission view --resource 'document:{id}'",
    "route test GET https://app.example.org/documents/plan --subject user:alice",
    "relationship create 'document:plan#parent@folder:q3'",
    "relationship read 'document:plan'",
    "relationship replace document:plan parent folder:q4",
    "relationship reconcile members.csv --filter 'group#member' --dry-run",
    "apply -f ./authorization/ --prune --dry-run",
    "config-export ./authorization/",
    "undo 4711 --dry-run",
    "audit tail",
    "backup create ./backups/",
    "backup verify ./backups/",
    "verify --endpoint node1:8620,node2:8620,node3:8620 --for 60s --report report.html",
];

/// Returns the command line parser with its help.
pub(crate) fn command() -> Command {
    let cli = synonyms::with_aliases(Cli::command());
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}Options:\n{{options}}\n\nRun `portcullis COMMAND --help` for a command's options.",
        grouped(&cli)
    );
    cli.help_template(template).mut_subcommands(|command| {
        let own = EXAMPLES.iter().filter(|example| example.split(' ').next() == Some(command.get_name()));
        let lines: Vec<String> = own.map(|example| format!("  portcullis {example}")).collect();
        if lines.is_empty() { command } else { command.after_help(format!("Examples:\n{}", lines.join("\n"))) }
    })
}

/// Lists the commands under their headings, each with the first clause of its description.
fn grouped(cli: &Command) -> String {
    let mut text = String::new();
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "{heading}:");
        for name in *names {
            let about = cli.find_subcommand(name).and_then(Command::get_about).map_or_default(ToString::to_string);
            let _ = writeln!(text, "  {name:<15} {}", about.split([':', ';', '.']).next().unwrap_or_default());
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_visible_command_is_in_one_group_and_fits_a_line() {
        let cli = Cli::command();
        let visible: BTreeSet<&str> =
            cli.get_subcommands().filter(|one| !one.is_hide_set()).map(Command::get_name).collect();
        let mut listed: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        listed.sort_unstable();
        assert_eq!(listed, Vec::from_iter(visible));
        assert_eq!(grouped(&cli).lines().find(|line| line.len() > 100), None);
    }

    #[test]
    fn every_example_parses() {
        for example in EXAMPLES {
            // Every second part is quoted.
            let parts = example.split('\'').enumerate();
            let words = parts
                .flat_map(|(index, part)| if index % 2 == 0 { part.split_whitespace().collect() } else { vec![part] });
            let parsed = command().try_get_matches_from(std::iter::once("portcullis").chain(words));
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
        }
    }
}
