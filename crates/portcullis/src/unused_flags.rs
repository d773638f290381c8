//! Refuses flags that a command shares with others but does not use.

use anyhow::bail;
use clap::ArgMatches;
use clap::parser::ValueSource;

/// The client options, which `demo` inherits although it calls only its own cluster.
const UNUSED_BY_DEMO: &[&str] = &[
    "endpoint",
    "tenant",
    "output",
    "timeout",
    "ca_file",
    "tls_server_name",
    "api_key_file",
    "certificate_file",
    "certificate_key_file",
];

/// `node status` reaches its node through the data folder.
const UNUSED_BY_NODE_STATUS: &[&str] = &[
    "endpoint",
    "tenant",
    "timeout",
    "ca_file",
    "tls_server_name",
    "api_key_file",
    "certificate_file",
    "certificate_key_file",
];

/// `health` calls the HTTP listener, with no credential.
const UNUSED_BY_HEALTH: &[&str] =
    &["endpoint", "tenant", "ca_file", "tls_server_name", "api_key_file", "certificate_file", "certificate_key_file"];

/// `aws-credentials` calls only the broker, which knows the cluster and the tenant.
const UNUSED_BY_AWS_CREDENTIALS: &[&str] = &[
    "endpoint",
    "tenant",
    "output",
    "timeout",
    "ca_file",
    "tls_server_name",
    "certificate_file",
    "certificate_key_file",
];

/// The options of other benchmarks. `bench revoke` also creates its own tenants.
const UNUSED_BY_BENCH_REVOKE: &[&str] = &[
    "world",
    "size",
    "batch",
    "concurrency",
    "rate",
    "new_connections",
    "reference",
    "entitlements",
    "requests",
    "tenant",
];

/// The options of other benchmarks.
const UNUSED_BY_BENCH_BACKUP: &[&str] =
    &["batch", "new_connections", "reference", "entitlements", "requests", "tenant"];

/// Checks the command line only, because the environment also configures other commands.
pub(crate) fn refuse(matches: &ArgMatches) -> anyhow::Result<()> {
    let is =
        |bench: &ArgMatches, name: &str| bench.get_raw("what").is_some_and(|mut what| what.any(|what| what == name));
    let (command, given, unused) = match matches.subcommand() {
        Some(("demo", given)) => ("demo", given, UNUSED_BY_DEMO),
        Some(("node", given)) if given.subcommand_name() == Some("metrics") => ("node metrics", given, UNUSED_BY_DEMO),
        Some(("node", given)) => ("node status", given, UNUSED_BY_NODE_STATUS),
        Some(("health", given)) => ("health", given, UNUSED_BY_HEALTH),
        Some((name @ ("exec" | "broker"), given)) => (name, given, ["output"].as_slice()),
        Some((name @ ("verify" | "shard" | "openfga"), given)) => (name, given, ["tenant"].as_slice()),
        Some(("aws-credentials", given)) => ("aws-credentials", given, UNUSED_BY_AWS_CREDENTIALS),
        Some(("serve", given)) => ("serve", given, ["tls_server_name"].as_slice()),
        Some(("bench", given)) if is(given, "revoke") => ("bench revoke", given, UNUSED_BY_BENCH_REVOKE),
        Some(("bench", given)) if is(given, "backup") => ("bench backup", given, UNUSED_BY_BENCH_BACKUP),
        _ if let Some(given) = with_all_tenants(matches) => ("--all-tenants", given, ["tenant"].as_slice()),
        _ if let Some(given) = with_shard(matches) => ("--shard", given, ["tenant"].as_slice()),
        _ => return Ok(()),
    };
    if let Some(id) = unused.iter().find(|id| given.value_source(id) == Some(ValueSource::CommandLine)) {
        bail!("--{} does not apply to `{command}`: leave it out", id.replace('_', "-"));
    }
    Ok(())
}

/// Returns the arguments of the innermost command, if it was given `--all-tenants`.
fn with_all_tenants(matches: &ArgMatches) -> Option<&ArgMatches> {
    match matches.subcommand() {
        Some((_, inner)) => with_all_tenants(inner),
        None => matches!(matches.try_get_one::<bool>("all_tenants"), Ok(Some(true))).then_some(matches),
    }
}

/// Returns the arguments of the innermost command, if it was given `--shard`.
fn with_shard(matches: &ArgMatches) -> Option<&ArgMatches> {
    match matches.subcommand() {
        // These read one tenant's part of the selected log.
        Some(("tail" | "show" | "refused", _)) => None,
        Some((_, inner)) => with_shard(inner),
        None => matches!(matches.try_get_one::<String>("shard"), Ok(Some(_))).then_some(matches),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use crate::command::Cli;

    fn refusal(line: &str) -> Option<String> {
        let matches = Cli::command().try_get_matches_from(line.split(' ')).unwrap();
        super::refuse(&matches).err().map(|error| error.to_string())
    }

    #[test]
    fn unused_flags_are_rejected_by_name() {
        assert_eq!(refusal("portcullis demo --grants 1000"), None);
        assert_eq!(refusal("portcullis bench revoke --for 1s -o json"), None);
        assert_eq!(refusal("portcullis bench check --rate 2"), None);
        assert!(
            refusal("portcullis bench revoke --new-connections").unwrap().starts_with("--new-connections does not")
        );
        assert_eq!(refusal("portcullis --tenant a offboard user:eve"), None);
        assert!(refusal("portcullis --tenant a lock remove l --all-tenants").unwrap().starts_with("--tenant does not"));
        assert_eq!(refusal("portcullis audit tail --shard eu --tenant a"), None);
        assert!(refusal("portcullis audit head --shard eu --tenant a").unwrap().starts_with("--tenant does not"));
        assert!(refusal("portcullis --tenant a demo").unwrap().starts_with("--tenant does not apply to `demo`"));
    }
}
