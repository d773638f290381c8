//! `layering`: checks the dependencies between crates.

mod graph;

use std::path::Path;

use anyhow::Result;
use cargo_metadata::{DependencyKind, Metadata};

use crate::tree::{Finding, Tree};
use graph::{Graph, Package};

/// The folders of `crates/`, lowest first. A crate may depend only on those in its own folder and in lower ones.
const LAYERS: &[&str] =
    &["model", "wire", "client", "base", "engine", "cluster", "security", "api", "runtime", "tools", "portcullis"];

/// Packages that must use the product as its users do, with what they may depend on besides the [`PUBLIC`] crates.
const OUTSIDERS: &[(&str, &[&str])] = &[
    ("portcullis-example", &[]),
    ("portcullis-tests", &[]),
    ("portcullis-bench", &[]),
    ("portcullis-checker", &[]),
    ("portcullis-broker", &["portcullis-input", "portcullis-http-client"]),
    // The harness needs the names of the faults that it injects into nodes, and polls as the black-box tests do.
    ("portcullis-jepsen", &["portcullis-checker", "portcullis-fault", "portcullis-tests"]),
];
const PUBLIC: &[&str] = &["portcullis-model", "portcullis-wire", "portcullis-client"];

/// Crates that a crate must not depend on directly, and so cannot name, even though they are in a lower layer. A trailing `*`
/// matches any suffix.
const DENIED: &[(&str, &[&str])] = &[
    // An adapter that reached the node could skip authorization, the decision log or the response guard.
    ("portcullis-api-grpc", &["portcullis-node", "portcullis-consensus", "portcullis-storage"]),
    ("portcullis-api-http", &["portcullis-node", "portcullis-consensus", "portcullis-storage"]),
    ("portcullis-console", &["portcullis-node", "portcullis-consensus", "portcullis-storage"]),
    // The service layer is shared by all protocols.
    ("portcullis-service", &["tonic*", "portcullis-transport"]),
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

/// Crates that are pure except for the files that expect Clippy's findings. Their dependencies are not checked, because cryptography
/// and TLS libraries pull in impure crates.
const PARTLY_PURE: &[&str] = &["portcullis-identity", "portcullis-webhook", "portcullis-audit", "portcullis-decisions"];

/// The settings with which Clippy refuses clocks, files, sockets, threads and the environment.
const PURE_SETTINGS: &str = "crates/engine/clippy.toml";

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

/// Checks the dependency graph, and that Clippy checks the sources of the pure crates.
pub(crate) fn check(metadata: &Metadata, tree: &Tree) -> Result<Vec<Finding>> {
    let graph = Graph::of(metadata)?;
    let mut findings = edges(&graph);
    findings.extend(denied(&graph, DENIED));
    findings.extend(owners(&graph, OWNERS));
    findings.extend(purity(&graph, PURE, IMPURE));
    findings.extend(unlinted(tree, &[PURE, PARTLY_PURE].concat()));
    findings.sort();
    findings.dedup();
    Ok(findings)
}

/// Finds the pure crates whose nearest `clippy.toml` differs from [`PURE_SETTINGS`].
fn unlinted(tree: &Tree, pure: &[&str]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (folder, manifest) in tree.packages() {
        let is_pure = pure.iter().any(|name| manifest.contains(&format!("name = \"{name}\"")));
        let nearest = Path::new(folder).ancestors().find_map(|above| tree.text(above.join("clippy.toml").to_str()?));
        if is_pure && nearest != tree.text(PURE_SETTINGS) {
            let remedy = format!("a pure crate needs this file as a symbolic link to `{PURE_SETTINGS}`");
            findings.push(Finding::file(&format!("{folder}/clippy.toml"), remedy));
        }
    }
    findings
}

/// Checks dependencies between workspace crates. Dev-dependencies are exempt, because they affect only tests.
fn edges(graph: &Graph) -> Vec<Finding> {
    let mut findings = Vec::new();
    for package in graph.members() {
        let own = layer(package);
        if own.is_none() && package.manifest.starts_with("crates/") {
            findings.push(finding(package, &format!("is in no layer; move it to one of {}", LAYERS.join(", "))));
        }
        let outsider = OUTSIDERS.iter().find(|(name, _)| *name == package.name);
        for (kind, other) in graph.dependencies(package) {
            if !other.member || kind == DependencyKind::Development {
                continue;
            }
            let name = other.name.as_str();
            if own.is_some_and(|own| layer(other).is_none_or(|used| used > own)) {
                findings.push(finding(package, &format!("must not use {name}, which is not in its layer or below")));
            } else if outsider.is_some_and(|(_, allowed)| !PUBLIC.contains(&name) && !allowed.contains(&name)) {
                findings.push(finding(package, &format!("must not use {name}, which is internal")));
            }
        }
    }
    findings
}

/// Returns a package's position in [`LAYERS`].
fn layer(package: &Package) -> Option<usize> {
    let (folder, _) = package.manifest.strip_prefix("crates/")?.split_once('/')?;
    LAYERS.iter().position(|layer| *layer == folder)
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

    /// Checks one edge between the packages in two folders.
    fn check_edge(from: &str, kind: DependencyKind, to: &str) -> Vec<String> {
        let graph = Graph::from_edges(&[(from, kind, to)], |_| true);
        edges(&graph).into_iter().map(|finding| finding.text).collect()
    }

    #[test]
    fn a_crate_uses_only_its_own_layer_and_lower_ones() {
        for (from, kind, to, expected) in [
            ("crates/model", NORMAL, "crates/cluster/storage", 1),
            ("crates/engine/eval", BUILD, "crates/cluster/storage", 1),
            ("crates/runtime/server", NORMAL, "tests/sim", 1),
            ("crates/cluster/node", NORMAL, "crates/cluster/storage", 0),
            ("crates/cluster/node", NORMAL, "crates/model", 0),
            ("tests/sim", NORMAL, "crates/runtime/server", 0),
            ("crates/model", DEV, "crates/engine/eval", 0),
        ] {
            assert_eq!(check_edge(from, kind, to).len(), expected, "{from} -> {to}");
        }
    }

    #[test]
    fn an_outsider_uses_only_public_crates() {
        let found = check_edge("portcullis-tests", NORMAL, "portcullis-node");
        assert_eq!(found, ["portcullis-tests must not use portcullis-node, which is internal"]);
        assert!(check_edge("portcullis-tests", NORMAL, "portcullis-client").is_empty());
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
    fn a_crate_outside_the_layers_is_found() {
        assert!(check_edge("crates/new", NORMAL, "crates/model")[0].contains("is in no layer"));
    }

    #[test]
    fn the_tables_name_existing_crates() {
        let graph = Graph::of(&crate::workspace::metadata(&crate::workspace::root()).unwrap()).unwrap();
        let tables = [OUTSIDERS, DENIED].concat();
        for name in tables.iter().map(|(name, _)| name).chain(PURE).chain(PARTLY_PURE) {
            assert!(graph.members().any(|package| package.name == *name), "{name}");
        }
        assert!(PARTLY_PURE.iter().all(|name| !PURE.contains(name)));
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

    #[test]
    fn a_pure_crate_needs_the_pure_settings_of_clippy() {
        let tree = Tree::of(&[
            ("clippy.toml", "usual"),
            (PURE_SETTINGS, "pure"),
            ("crates/engine/eval/Cargo.toml", "[package]\nname = \"eval\"\n"),
            ("crates/base/lease/Cargo.toml", "[package]\nname = \"lease\"\n"),
            ("crates/base/lease/clippy.toml", "pure"),
            ("crates/model/Cargo.toml", "[package]\nname = \"model\"\n"),
            ("crates/client/Cargo.toml", "[package]\nname = \"client\"\n"),
        ]);
        let paths: Vec<String> = unlinted(&tree, &["eval", "lease", "model"]).into_iter().map(|it| it.path).collect();
        assert_eq!(paths, ["crates/model/clippy.toml"]);
    }
}
