//! Commands that need no cluster.
//!
//! Cargo builds a package's binary for `cargo test` only if the package has an integration test, so this file also provides the
//! binary that the black-box tests start.

use std::process::{Command, Output};

use portcullis_machine::{VERSION_MIN, VERSION_SUPPORTED};

fn run(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_portcullis")).args(args).env_clear().output().unwrap()
}

fn stdout(args: &[&str]) -> String {
    let output = run(args);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn version_names_the_commit_and_the_cluster_versions() {
    let json: serde_json::Value = serde_json::from_str(&stdout(&["version", "--output", "json"])).unwrap();
    assert_eq!(json["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(json["clusterVersionMax"], VERSION_SUPPORTED);
    let commit = json["commit"].as_str().unwrap();
    if std::path::Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.git")).exists() {
        assert!(commit.trim_end_matches("-modified").chars().all(|digit| digit.is_ascii_hexdigit()), "{commit}");
    }
    let text = stdout(&["version"]);
    assert!(text.starts_with(concat!("portcullis ", env!("CARGO_PKG_VERSION"))), "{text}");
    assert!(
        text.ends_with(&format!("\ncommit: {commit}\ncluster versions: {VERSION_MIN} to {VERSION_SUPPORTED}\n")),
        "{text}"
    );
}

#[test]
fn man_writes_a_page_for_each_visible_command() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path().join("man1");
    stdout(&["man", folder.to_str().unwrap()]);
    let page = |name: &str| std::fs::read_to_string(folder.join(name));
    assert!(page("portcullis.1").unwrap().contains("authorization store"));
    assert!(page("portcullis-role-create.1").unwrap().contains("inherits"));
    assert!(page("portcullis-empty-service.1").is_err());

    let refused = run(&["man", folder.join("portcullis.1").to_str().unwrap()]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("portcullis.1`: give a writable folder"), "{refused:?}");
}

#[test]
fn the_packaged_configuration_is_valid_with_its_examples_enabled() {
    let packaged = include_str!("../../../deploy/node.toml");
    let uncommented =
        packaged.lines().map(|line| line.strip_prefix('#').filter(|rest| !rest.starts_with(' ')).unwrap_or(line));
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "0123456789abcdef".repeat(4)).unwrap();
    let uncommented = uncommented.collect::<Vec<_>>().join("\n");
    let uncommented = uncommented.replace("/etc/portcullis/monitoring-token", token.path().to_str().unwrap());
    for (text, tls) in [(packaged, false), (uncommented.as_str(), true)] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let printed = stdout(&["config", "--config", file.path().to_str().unwrap(), "--output", "json"]);
        let settings: serde_json::Value = serde_json::from_str(&printed).unwrap();
        assert_eq!(settings["node-id"]["value"], 1);
        assert_eq!(settings["tls"]["value"], tls);
    }
}

#[test]
fn validate_fails_files_whose_assertions_would_not_be_tested() {
    let base = "schema: |-\n  definition user {}\n  definition note {\n    relation reader: user | user:*\n    relation banned: user\n    \
                permission read = reader - banned\n  }\nrelationships: |-\n  note:a#reader@user:*\n  note:a#banned@user:kim\n";
    let expected = |lines: &str| format!("validation:\n  note:a#read: [{lines}]\n");
    for (rest, says) in [
        (expected(r#""[user:* - {user:kim}] is <note:a#reader>""#), None),
        (expected(r#""[user:*] is <note:a#reader>""#), Some("+ note:a#read: [user:* - {user:kim}]")),
        (expected(""), Some("+ note:a#read: [user:*")),
        ("assertions:\n  assertfalse: []\n".to_owned(), Some("assertfalse")),
        ("assertions:\nassertFalse: []\n".to_owned(), Some("assertFalse")),
        ("assertions:\n  assertFalse: [\"note:a#read@users:kim\"]\n".to_owned(), Some("no type `users`")),
        ("assertions:\n  assertFalse: [\"note:a#read@note:b#raeder\"]\n".to_owned(), Some("no `note#raeder`")),
    ] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), format!("{base}{rest}")).unwrap();
        let ran = run(&["validate", file.path().to_str().unwrap()]);
        let output = String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap();
        assert_eq!(ran.status.success(), says.is_none(), "{rest}: {output}");
        assert!(output.contains(says.unwrap_or("ok")), "{rest}: {output}");
    }
}
