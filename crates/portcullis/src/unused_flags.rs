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

/// `node status` reaches its node through the data folder, and `bench evaluate` needs no node.
const WITHOUT_CLIENT: &[&str] = &[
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

/// The options of `bench`, each with the benchmarks that use it. All benchmarks create their own tenants.
const BENCH_FLAGS: &[(&str, &str)] = &[
    ("world", "check write mixed load lookup neighbour evaluate backup dataset"),
    ("size", "check write mixed load lookup neighbour evaluate backup dataset"),
    ("batch", "check"),
    ("concurrency", "check write mixed load lookup neighbour churn backup"),
    ("rate", "check write mixed load lookup neighbour churn backup"),
    ("new_connections", "check"),
    ("reference", "check write mixed lookup neighbour"),
    ("entitlements", "elevation"),
    ("requests", "elevation"),
    ("period", "check write mixed load lookup neighbour elevation evaluate revoke churn backup"),
    ("tenant", ""),
];

/// Checks the command line only, because the environment also configures other commands.
pub(crate) fn check(matches: &ArgMatches) -> anyhow::Result<()> {
    let (command, given, unused) = match matches.subcommand() {
        Some(("demo", given)) => ("demo", given, UNUSED_BY_DEMO),
        Some(("node", given)) if given.subcommand_name() == Some("metrics") => ("node metrics", given, UNUSED_BY_DEMO),
        Some(("node", given)) => ("node status", given, WITHOUT_CLIENT),
        Some(("health", given)) => ("health", given, UNUSED_BY_HEALTH),
        Some((name @ ("exec" | "broker"), given)) => (name, given, ["output"].as_slice()),
        Some((name @ ("verify" | "shard" | "openfga"), given)) => (name, given, ["tenant"].as_slice()),
        Some(("aws-credentials", given)) => ("aws-credentials", given, UNUSED_BY_AWS_CREDENTIALS),
        Some(("serve", given)) => ("serve", given, ["tls_server_name"].as_slice()),
        Some(("bench", given)) => return check_bench(given),
        Some(("apply", given)) if given.contains_id("tenants_from") => ("--tenants-from", given, ["tenant"].as_slice()),
        _ if let Some(given) = with_all_tenants(matches) => ("--all-tenants", given, ["tenant"].as_slice()),
        _ if let Some(given) = with_shard(matches) => ("--shard", given, ["tenant"].as_slice()),
        _ => return Ok(()),
    };
    refuse(command, given, unused)
}

fn check_bench(given: &ArgMatches) -> anyhow::Result<()> {
    let what = given.get_raw("what").and_then(|mut what| what.next()?.to_str()).unwrap_or_default();
    let of_others = BENCH_FLAGS.iter().filter(|(_, users)| !users.split(' ').any(|user| user == what));
    let mut unused: Vec<&str> = of_others.map(|(id, _)| *id).collect();
    if what == "evaluate" {
        unused.extend(WITHOUT_CLIENT.iter().filter(|id| **id != "tenant"));
    }
    refuse(&format!("bench {what}"), given, &unused)?;
    if what == "check" && given.get_one::<u32>("batch").is_some_and(|batch| *batch > 1) {
        refuse("bench check --batch", given, &["new_connections"])?;
    }
    Ok(())
}

/// Fails if one of the `unused` flags is on the command line.
fn refuse(command: &str, given: &ArgMatches, unused: &[&str]) -> anyhow::Result<()> {
    if let Some(id) = unused.iter().find(|id| given.value_source(id) == Some(ValueSource::CommandLine)) {
        let flag = if *id == "period" { "for".to_owned() } else { id.replace('_', "-") };
        bail!("--{flag} does not apply to `{command}`: leave it out");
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
        Some(("tail" | "show" | "refused" | "decisions", _)) => None,
        Some((_, inner)) => with_shard(inner),
        None => matches!(matches.try_get_one::<String>("shard"), Ok(Some(_))).then_some(matches),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory;
    use clap::builder::PossibleValue;

    use crate::command::Cli;

    fn refusal(line: &str) -> Option<String> {
        let matches = Cli::command().try_get_matches_from(line.split(' ')).unwrap();
        super::check(&matches).err().map(|error| error.to_string())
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

    #[test]
    fn benchmarks_refuse_the_flags_of_others() {
        let refused = |line: &str| {
            refusal(&format!("portcullis bench {line}"))
                .map_or_default(|text| text.split(' ').next().unwrap().to_owned())
        };
        assert_eq!(refused("write --size 9 --rate 5 --reference a:1 --for 1s"), "");
        assert_eq!(refused("write --batch 5 --requests 2 --tenant a"), "--batch");
        assert_eq!(refused("check --new-connections"), "");
        assert_eq!(refused("check --new-connections --batch 5"), "--new-connections");
        assert_eq!(refused("load --reference a:1"), "--reference");
        assert_eq!(refused("dataset --size 9 --for 1s"), "--for");
        assert_eq!(refused("evaluate --endpoint a:1"), "--endpoint");
    }

    #[test]
    fn every_flag_and_name_of_a_benchmark_is_in_the_table() {
        let cli = Cli::command();
        let bench = cli.find_subcommand("bench").unwrap();
        let mut own: Vec<&str> = bench.get_arguments().map(|flag| flag.get_id().as_str()).collect();
        own.retain(|id| !super::BENCH_FLAGS.iter().any(|(listed, _)| listed == id));
        assert_eq!(own, ["what", "beside_import"]);
        let names = bench.get_positionals().next().unwrap().get_possible_values();
        let listed: BTreeSet<&str> =
            super::BENCH_FLAGS.iter().flat_map(|(_, users)| users.split_whitespace()).collect();
        assert_eq!(listed, names.iter().map(PossibleValue::get_name).collect());
    }
}
