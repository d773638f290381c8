//! `layering`: checks the dependencies between crates. `docs/reference/source-layout.md` repeats the table; change both in
//! one commit.

mod graph;
mod sources;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use cargo_metadata::{DependencyKind, Metadata};

use crate::tree::{Finding, Tree};
use graph::{Graph, Package};

/// The workspace crates that each crate may depend on. A crate may also depend on their permitted dependencies,
/// transitively.
const USES: &[(&str, &[&str])] = &[
    ("portcullis-model", &[]),
    ("portcullis-caveat", &["portcullis-model"]),
    ("portcullis-schema", &["portcullis-model", "portcullis-caveat"]),
    ("portcullis-eval", &["portcullis-model", "portcullis-caveat", "portcullis-schema"]),
    ("portcullis-machine", &["portcullis-model", "portcullis-schema", "portcullis-lease"]),
    ("portcullis-lease", &["portcullis-fault"]),
    ("portcullis-input", &[]),
    ("portcullis-http-client", &[]),
    ("portcullis-identity", &["portcullis-model", "portcullis-input", "portcullis-http-client"]),
    ("portcullis-webhook", &["portcullis-model"]),
    ("portcullis-fault", &[]),
    ("portcullis-audit", &[]),
    ("portcullis-decisions", &["portcullis-model"]),
    ("portcullis-backup", &["portcullis-storage", "portcullis-http-client"]),
    ("portcullis-detection", &["portcullis-model"]),
    ("portcullis-scim", &["portcullis-model"]),
    (
        "portcullis-storage",
        &["portcullis-model", "portcullis-schema", "portcullis-eval", "portcullis-machine", "portcullis-audit"],
    ),
    ("portcullis-consensus", &["portcullis-machine", "portcullis-lease", "portcullis-storage"]),
    ("portcullis-node", &["portcullis-eval", "portcullis-machine", "portcullis-storage", "portcullis-consensus"]),
    ("portcullis-wire", &["portcullis-model"]),
    ("portcullis-openfga", &["portcullis-machine", "portcullis-wire"]),
    ("portcullis-pki", &["portcullis-model"]),
    ("portcullis-call", &["portcullis-model"]),
    (
        "portcullis-transport",
        &["portcullis-call", "portcullis-node", "portcullis-wire", "portcullis-pki", "portcullis-identity"],
    ),
    (
        "portcullis-service",
        &[
            "portcullis-call",
            "portcullis-node",
            "portcullis-wire",
            "portcullis-pki",
            "portcullis-identity",
            "portcullis-webhook",
            "portcullis-decisions",
            "portcullis-backup",
            "portcullis-scim",
        ],
    ),
    ("portcullis-api-grpc", &["portcullis-service", "portcullis-transport", "portcullis-openfga"]),
    ("portcullis-api-http", &["portcullis-api-grpc"]),
    ("portcullis-console", &["portcullis-api-grpc"]),
    ("portcullis-server", &["portcullis-api-http", "portcullis-console", "portcullis-detection", "portcullis-backup"]),
    ("portcullis-client", &["portcullis-wire", "portcullis-model"]),
    ("portcullis-broker", &["portcullis-client", "portcullis-input", "portcullis-http-client"]),
    ("portcullis-checker", &["portcullis-client"]),
    ("portcullis-cli", &["portcullis-client", "portcullis-input", "portcullis-backup"]),
    (
        "portcullis-settings",
        &["portcullis-node", "portcullis-identity", "portcullis-pki", "portcullis-detection", "portcullis-backup"],
    ),
    ("portcullis-bootstrap", &["portcullis-settings", "portcullis-server"]),
    ("portcullis-dev", &["portcullis-cli", "portcullis-settings"]),
    ("portcullis-benchmark", &["portcullis-dev", "portcullis-server"]),
    ("portcullis", &["portcullis-bootstrap", "portcullis-benchmark", "portcullis-broker", "portcullis-checker"]),
    ("portcullis-example", &["portcullis-client"]),
    ("xtask", &[]),
    // Black-box tests use only the client. The simulation runs the node in its own process.
    ("portcullis-tests", &["portcullis-client"]),
    ("portcullis-bench", &["portcullis-client"]),
    ("portcullis-sim", &["portcullis-server"]),
    ("portcullis-shard-model", &[]),
    ("portcullis-differential", &["portcullis-eval", "portcullis-machine"]),
    // The harness needs the names of the faults that it injects into nodes, and polls as the black-box tests do.
    ("portcullis-jepsen", &["portcullis-checker", "portcullis-fault", "portcullis-tests"]),
    // The crates that parse external input.
    (
        "portcullis-fuzz",
        &["portcullis-schema", "portcullis-identity", "portcullis-pki", "portcullis-wire", "portcullis-scim"],
    ),
];

/// Crates that a crate must not depend on directly, and so cannot name, even if [`USES`] reaches them. A trailing `*`
/// matches any suffix.
const DENIED: &[(&str, &[&str])] = &[
    // An adapter that reached the node could skip authorization, the decision log or the response guard.
    ("portcullis-api-grpc", &["portcullis-node", "portcullis-consensus", "portcullis-storage"]),
    ("portcullis-api-http", &["portcullis-node", "portcullis-consensus", "portcullis-storage"]),
    ("portcullis-console", &["portcullis-node", "portcullis-consensus", "portcullis-storage"]),
    // The service layer is shared by all protocols.
    ("portcullis-service", &["tonic*"]),
];

/// Pure crates, which take time, randomness and input as arguments.
const PURE: &[&str] = &[
    "portcullis-model",
    "portcullis-caveat",
    "portcullis-schema",
    "portcullis-eval",
    "portcullis-machine",
    "portcullis-lease",
    "portcullis-fault",
    "portcullis-detection",
    "portcullis-scim",
];

/// Crates that are pure except for the listed files. Their dependencies are not checked, because cryptography and TLS
/// libraries pull in impure crates.
const PARTLY_PURE: &[(&str, &[&str])] = &[
    ("portcullis-identity", &["src/jwt/fetch.rs", "src/jwt/agent.rs", "src/jwt/sign_in.rs"]),
    ("portcullis-webhook", &["src/send.rs"]),
    ("portcullis-audit", &[]),
    ("portcullis-decisions", &["src/folder.rs", "src/segment.rs", "src/log.rs", "src/writer.rs", "src/queue.rs"]),
];

/// Crates that a pure crate must not depend on, even transitively: runtimes, storage engines, randomness, clocks and
/// operating system interfaces. A trailing `*` matches any suffix.
const IMPURE: &[&str] = &[
    "axum",
    "clocksource",
    "coarsetime",
    "fastrand",
    "getrandom",
    "hyper",
    "instant",
    "librocksdb-sys",
    "minstant",
    "mio",
    "nix",
    "openraft*",
    "prost*",
    "quanta",
    "rand",
    "rocksdb",
    "rustix",
    "socket2",
    "time",
    "tokio*",
    "tonic*",
    "web-time",
];

/// External crates that only the listed crates may depend on, so that each engine has one owner. The first matching
/// pattern applies.
const OWNERS: &[(&str, &[&str])] = &[
    ("rocksdb", &["portcullis-storage"]),
    ("librocksdb-sys", &["portcullis-storage"]),
    ("openraft*", &["portcullis-consensus"]),
    ("tonic-prost*", &["portcullis-wire", "portcullis-bench"]),
    // Fuzz targets decode raw messages without a listener, and one test calls every RPC method. The JSON API converts
    // messages by their descriptors, and the simulation draws them from those.
    (
        "prost*",
        &[
            "portcullis-wire",
            "portcullis-bench",
            "portcullis-api-http",
            "portcullis-fuzz",
            "portcullis-tests",
            "portcullis-sim",
        ],
    ),
    ("protox*", &["portcullis-wire"]),
    // The harness and the benchmark call other systems, which the client library does not support.
    (
        "tonic*",
        &[
            "portcullis-wire",
            "portcullis-transport",
            "portcullis-api-grpc",
            "portcullis-api-http",
            "portcullis-server",
            "portcullis-client",
            "portcullis-tests",
            "portcullis-jepsen",
            "portcullis-bench",
            "portcullis-sim",
        ],
    ),
];

/// Checks the dependency graph and the sources of the pure crates.
pub(crate) fn check(metadata: &Metadata, tree: &Tree) -> Result<Vec<Finding>> {
    let graph = Graph::of(metadata)?;
    let mut findings = edges(&graph, USES);
    findings.extend(denied(&graph, DENIED));
    findings.extend(owners(&graph, OWNERS));
    findings.extend(purity(&graph, PURE, IMPURE));
    findings.extend(sources::check(tree, PURE, PARTLY_PURE));
    findings.sort();
    findings.dedup();
    Ok(findings)
}

/// Checks dependencies between workspace crates. Dev-dependencies are exempt, because they affect only tests.
fn edges(graph: &Graph, uses: &[(&str, &[&str])]) -> Vec<Finding> {
    let table: BTreeMap<&str, &[&str]> = uses.iter().copied().collect();
    let mut findings = Vec::new();
    for package in graph.members() {
        if !table.contains_key(package.name.as_str()) {
            findings.push(finding(
                package,
                "is not in the table of xtask/src/layering.rs; add it with its permitted dependencies",
            ));
            continue;
        }
        let allowed = closure(&table, &package.name);
        for (kind, other) in graph.dependencies(package) {
            let tested = kind == DependencyKind::Development;
            if other.member && !tested && !allowed.contains(other.name.as_str()) {
                findings.push(finding(package, &format!("must not use {}", other.name)));
            }
        }
    }
    findings
}

fn closure<'a>(table: &BTreeMap<&str, &'a [&'a str]>, name: &str) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut waiting: Vec<&str> = table.get(name).copied().unwrap_or_default().to_vec();
    while let Some(next) = waiting.pop() {
        if reached.insert(next) {
            waiting.extend(table.get(next).copied().unwrap_or_default());
        }
    }
    reached
}

/// Checks direct dependencies, of any kind, against the denial list.
fn denied(graph: &Graph, denied: &[(&str, &[&str])]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for package in graph.members() {
        let Some((_, patterns)) = denied.iter().find(|(name, _)| *name == package.name) else { continue };
        for (_, other) in graph.dependencies(package) {
            if patterns.iter().any(|pattern| matches(pattern, &other.name)) {
                findings.push(finding(package, &format!("must not name {}", other.name)));
            }
        }
    }
    findings
}

/// Checks direct dependencies, of any kind, on external crates that have an owner.
fn owners(graph: &Graph, owners: &[(&str, &[&str])]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for package in graph.members() {
        for (_, other) in graph.dependencies(package) {
            let owner = owners.iter().find(|(pattern, _)| matches(pattern, &other.name));
            if let Some((_, owners)) = owner.filter(|(_, owners)| !owners.contains(&package.name.as_str())) {
                let text = format!("must not depend on {}; only {} may", other.name, owners.join(", "));
                findings.push(finding(package, &text));
            }
        }
    }
    findings
}

/// Checks the transitive normal dependencies of pure crates.
fn purity(graph: &Graph, pure: &[&str], impure: &[&str]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for package in graph.members().filter(|package| pure.contains(&package.name.as_str())) {
        for way in graph.ways(package) {
            // INVARIANT: a path contains at least its starting crate.
            let end = way.last().expect("a dependency path is not empty");
            if impure.iter().any(|pattern| matches(pattern, end)) {
                findings.push(finding(package, &format!("is pure and must not reach {end}: {}", way.join(" -> "))));
            }
        }
    }
    findings
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == pattern,
    }
}

fn finding(package: &Package, text: &str) -> Finding {
    Finding::file(&package.manifest, format!("{} {text}", package.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NORMAL: DependencyKind = DependencyKind::Normal;
    const DEV: DependencyKind = DependencyKind::Development;
    const BUILD: DependencyKind = DependencyKind::Build;

    /// Builds a graph from edges. Crates named `portcullis*` are workspace members.
    fn graph(edges: &[(&str, DependencyKind, &str)]) -> Graph {
        Graph::from_edges(edges, |name| name.starts_with("portcullis"))
    }

    fn texts(findings: &[Finding]) -> Vec<&str> {
        findings.iter().map(|finding| finding.text.as_str()).collect()
    }

    fn check_edge(from: &str, kind: DependencyKind, to: &str) -> usize {
        edges(&graph(&[(from, kind, to)]), USES).len()
    }

    #[test]
    fn an_edge_outside_the_table_is_found() {
        let found = edges(&graph(&[("portcullis-model", NORMAL, "portcullis-storage")]), USES);
        assert_eq!(texts(&found), ["portcullis-model must not use portcullis-storage"]);
        assert_eq!(check_edge("portcullis-wire", NORMAL, "portcullis-node"), 1);
        assert_eq!(check_edge("portcullis-storage", BUILD, "portcullis-consensus"), 1);
    }

    #[test]
    fn listed_transitive_and_dev_dependencies_are_allowed() {
        assert_eq!(check_edge("portcullis-server", NORMAL, "portcullis-node"), 0);
        assert_eq!(check_edge("portcullis-node", NORMAL, "portcullis-model"), 0);
        assert_eq!(check_edge("portcullis", NORMAL, "portcullis-eval"), 0);
        assert_eq!(check_edge("portcullis-model", DEV, "portcullis-eval"), 0);
    }

    #[test]
    fn adapters_cannot_name_the_node_and_the_service_cannot_name_tonic() {
        let found = denied(&graph(&[("portcullis-api-grpc", NORMAL, "portcullis-node")]), DENIED);
        assert_eq!(texts(&found), ["portcullis-api-grpc must not name portcullis-node"]);
        for (from, kind, to, expected) in [
            ("portcullis-api-grpc", DEV, "portcullis-consensus", 1),
            ("portcullis-api-grpc", NORMAL, "portcullis-service", 0),
            ("portcullis-service", NORMAL, "tonic-types", 1),
            ("portcullis-service", NORMAL, "portcullis-node", 0),
        ] {
            assert_eq!(denied(&graph(&[(from, kind, to)]), DENIED).len(), expected, "{from} -> {to}");
        }
    }

    #[test]
    fn a_crate_outside_the_table_is_found() {
        let found = edges(&graph(&[("portcullis-new", NORMAL, "serde")]), USES);
        assert!(found[0].text.contains("portcullis-new is not in the table"));
    }

    #[test]
    fn the_table_has_no_cycles_or_unknown_crates() {
        let table: BTreeMap<&str, &[&str]> = USES.iter().copied().collect();
        for (name, uses) in USES {
            assert!(!closure(&table, name).contains(name), "{name} reaches itself");
            assert!(uses.iter().all(|used| table.contains_key(used)), "{name} uses an unknown crate");
        }
        assert!(DENIED.iter().all(|(name, _)| table.contains_key(name)));
        assert!(PURE.iter().all(|name| table.contains_key(name)));
        assert!(PARTLY_PURE.iter().all(|(name, _)| table.contains_key(name) && !PURE.contains(name)));
    }

    #[test]
    fn only_its_owner_may_depend_on_an_engine() {
        let found = owners(&graph(&[("portcullis-node", DEV, "rocksdb")]), OWNERS);
        assert_eq!(texts(&found), ["portcullis-node must not depend on rocksdb; only portcullis-storage may"]);
        assert_eq!(owners(&graph(&[("portcullis-node", NORMAL, "openraft-macros")]), OWNERS).len(), 1);
        assert_eq!(owners(&graph(&[("portcullis-server", NORMAL, "tonic-prost")]), OWNERS).len(), 1);
        assert_eq!(owners(&graph(&[("portcullis-server", NORMAL, "tonic-health")]), OWNERS).len(), 0);
        assert_eq!(owners(&graph(&[("portcullis-storage", NORMAL, "rocksdb")]), OWNERS).len(), 0);
    }

    #[test]
    fn transitive_impure_dependencies_of_a_pure_crate_are_found() {
        let way = [("portcullis-eval", NORMAL, "imbl"), ("imbl", NORMAL, "rand")];
        let found = purity(&graph(&way), PURE, IMPURE);
        let text = "portcullis-eval is pure and must not reach rand: portcullis-eval -> imbl -> rand";
        assert_eq!(texts(&found), [text]);
        assert_eq!(purity(&graph(&[("portcullis-lease", NORMAL, "tokio-util")]), PURE, IMPURE).len(), 1);
    }

    #[test]
    fn tests_and_build_scripts_of_pure_crates_are_exempt() {
        let ways = [
            ("portcullis-eval", DEV, "proptest"),
            ("proptest", NORMAL, "rand"),
            ("portcullis-eval", BUILD, "getrandom"),
            ("portcullis-eval", NORMAL, "rand_core"),
            ("portcullis-storage", NORMAL, "rocksdb"),
        ];
        assert!(purity(&graph(&ways), PURE, IMPURE).is_empty());
    }
}
