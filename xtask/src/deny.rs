//! `deny`: checks the licences, bans and sources of `deny.toml` against cargo's metadata.
//!
//! The file has the format of cargo-deny, which takes too long to compile for every machine. Advisories are not checked here,
//! because they need a database from the network.

use std::path::Path;

use anyhow::{Context, Result};
use cargo_metadata::Metadata;
use cargo_metadata::semver::VersionReq;
use serde::Deserialize;
use spdx::{Expression, Licensee, ParseMode};

use crate::tree::Finding;
use crate::{files, workspace};

const FILE: &str = "deny.toml";

/// Unknown keys are refused, so that no rule is silently left unchecked.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Policy {
    #[serde(rename = "advisories")]
    _advisories: Option<toml::Table>,
    licenses: Licences,
    bans: Bans,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Licences {
    allow: Vec<String>,
    exceptions: Vec<Exception>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Exception {
    #[serde(rename = "crate")]
    name: String,
    allow: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Bans {
    deny: Vec<Ban>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Ban {
    #[serde(rename = "crate")]
    name: String,
    /// The packages that may depend on it directly.
    #[serde(default)]
    wrappers: Vec<String>,
    reason: String,
}

/// What the rules need to know about a package.
#[derive(Default)]
struct Package<'a> {
    name: &'a str,
    licence: Option<&'a str>,
    /// Its source, unless that is the workspace or crates.io.
    foreign_source: Option<&'a str>,
    dependencies: Vec<&'a str>,
    /// The dependencies from a registry that a member of the workspace accepts in any version.
    wildcards: Vec<&'a str>,
}

/// Returns the violations of the checkout's policy.
pub(crate) fn check(root: &Path) -> Result<Vec<Finding>> {
    let policy = String::from_utf8(files::read(&root.join(FILE))?)?;
    let policy: Policy = toml::from_str(&policy).with_context(|| format!("cannot parse `{FILE}`"))?;
    let metadata = workspace::metadata(root)?;
    let violations = packages(&metadata)?.into_iter().flat_map(|package| policy.violations(&package));
    Ok(violations.map(|text| Finding::file(FILE, text)).collect())
}

fn packages(metadata: &Metadata) -> Result<Vec<Package<'_>>> {
    let graph = metadata.resolve.as_ref().context("cargo metadata gave no dependency graph")?;
    let packages = graph.nodes.iter().map(|node| {
        let (package, is_member) = (&metadata[&node.id], metadata.workspace_members.contains(&node.id));
        let is_known = is_member || package.source.as_ref().is_some_and(cargo_metadata::Source::is_crates_io);
        let declared = package.dependencies.iter().filter(|declared| is_member && declared.path.is_none());
        let wildcards = declared.filter(|declared| declared.req == VersionReq::STAR);
        Package {
            name: package.name.as_str(),
            licence: package.license.as_deref(),
            foreign_source: (!is_known).then_some(node.id.repr.as_str()),
            dependencies: node.dependencies.iter().map(|id| metadata[id].name.as_str()).collect(),
            wildcards: wildcards.map(|declared| declared.name.as_str()).collect(),
        }
    });
    Ok(packages.collect())
}

impl Policy {
    fn violations(&self, package: &Package<'_>) -> Vec<String> {
        let name = package.name;
        let exceptions = self.licenses.exceptions.iter().filter(|exception| exception.name == name);
        let allowed = self.licenses.allow.iter().chain(exceptions.flat_map(|exception| &exception.allow));
        let allowed: Vec<&str> = allowed.map(String::as_str).collect();
        let mut found = Vec::new();
        match package.licence {
            Some(expression) if is_satisfied(expression, &allowed) => {}
            Some(expression) => found.push(format!("the licence of `{name}` is not allowed: {expression}")),
            None => found.push(format!("`{name}` declares no licence")),
        }
        for ban in &self.bans.deny {
            if package.dependencies.contains(&ban.name.as_str()) && !ban.wrappers.iter().any(|wrapper| wrapper == name)
            {
                found.push(format!("`{name}` may not depend on `{}`: {}", ban.name, ban.reason));
            }
        }
        found.extend(package.foreign_source.map(|source| format!("`{name}` is not from crates.io: {source}")));
        found.extend(package.wildcards.iter().map(|other| format!("`{name}` accepts any version of `{other}`")));
        found
    }
}

/// Returns whether the allowed licences satisfy an SPDX expression. A malformed one is never satisfied.
fn is_satisfied(expression: &str, allowed: &[&str]) -> bool {
    let allowed: Vec<Licensee> = allowed.iter().filter_map(|licence| Licensee::parse(licence).ok()).collect();
    // Older manifests write a slash for OR.
    Expression::parse_mode(expression, ParseMode::LAX)
        .is_ok_and(|expression| expression.evaluate(|needed| allowed.iter().any(|licence| licence.satisfies(needed))))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: &str = r#"
        licenses = { allow = ["MIT"], exceptions = [{ crate = "weak", allow = ["MPL-2.0"] }] }
        bans = { deny = [{ crate = "engine", wrappers = ["owner"], reason = "one owner" }] }
    "#;

    fn check(package: &Package<'_>) -> Vec<String> {
        toml::from_str::<Policy>(POLICY).unwrap().violations(package)
    }

    fn package(name: &str) -> Package<'_> {
        Package { name, licence: Some("MIT"), ..Package::default() }
    }

    #[test]
    fn exceptions_and_wrappers_apply_only_to_the_named_package() {
        let weak = |name| check(&Package { licence: Some("MPL-2.0"), ..package(name) });
        assert!(weak("weak").is_empty());
        assert_eq!(weak("a"), ["the licence of `a` is not allowed: MPL-2.0"]);
        let user = |name| check(&Package { dependencies: vec!["engine"], ..package(name) });
        assert!(user("owner").is_empty());
        assert_eq!(user("a"), ["`a` may not depend on `engine`: one owner"]);
    }

    #[test]
    fn a_missing_licence_another_source_and_a_wildcard_are_found() {
        let found =
            check(&Package { licence: None, foreign_source: Some("git"), wildcards: vec!["b"], ..package("a") });
        assert_eq!(
            found,
            ["`a` declares no licence", "`a` is not from crates.io: git", "`a` accepts any version of `b`"]
        );
    }

    #[test]
    fn a_rule_that_is_not_checked_is_refused() {
        assert!(toml::from_str::<Policy>(&format!("{POLICY}\nsources = {{}}")).is_err());
    }
}
