//! `portcullis validate` on folders, and the keys that SpiceDB's files lack.

use crate::folder::Folder;

const SCHEMA: &str = "schema: |
  use expiration
  caveat level(n int) { n > 1 }
  definition user {}
  definition doc { relation viewer: user:* | user with expiration | user with level  permission view = viewer }";
const TEST: &str = "config: ../model
now: 2020-01-01T00:00:00Z
relationships: |
  doc:a#viewer@user:ann[expiration:2021-01-01T00:00:00Z]
  doc:b#viewer@user:ann[level]
  doc:c#viewer@user:*
grants: [{subject: user:sam, role: support, scope: doc:a}]
locks: [user:eve]
assertions:
  assertTrue:
    - doc:a#view@user:sam
    - doc:a#view@user:ann
lookups:
  - {subject: user:ann, permission: view, type: doc, expect: [doc:c, doc:a, 'doc:b (missing: n)']}
  - {subject: user:ann, permission: view, type: doc, within: doc:b, context: {n: 2}, expect: [doc:b]}
  - {resource: doc:c, permission: view, type: user, expect: [user:* but not user:eve]}
";

fn model() -> anyhow::Result<Folder> {
    let folder = Folder::new(None)?;
    folder.write("model/schema.yaml", SCHEMA)?;
    folder.write("model/roles.yaml", "roles: {support: {permissions: [doc#view], elevatedOnly: true}}")?;
    folder.write("tests/b.yaml", TEST)?;
    Ok(folder)
}

#[tokio::test]
async fn a_folder_skips_only_the_named_configuration() -> anyhow::Result<()> {
    let folder = model()?;
    let passed = "./tests/b.yaml: ok, 5 assertions\n";
    assert_eq!(folder.run("validate .").await?.done(), passed);
    assert_eq!(folder.run("validate model").await?.done(), "model: ok, 0 assertions\n");
    for broken in ["asertions: {}", "[", ""] {
        folder.write("tests/a.yml", broken)?;
        let ran = folder.run("validate .").await?;
        assert!(ran.status == Some(2) && ran.stdout == passed && ran.stderr.contains("tests/a.yml"), "{ran:?}");
    }
    Ok(())
}

#[tokio::test]
async fn failures_and_mistakes_name_their_line() -> anyhow::Result<()> {
    let folder = model()?;
    for (right, wrong, says) in [
        ("now: 2020", "now: 2022", "tests/b.yaml:12:\n  - Allow doc:a#view@user:ann\n  + Deny\n    "),
        ("[doc:c, ", "[", "tests/b.yaml:14:\n  + `doc:c` is found, but not expected\n    "),
        ("{n: 2}", "{n: 1}", "tests/b.yaml:15:\n  - `doc:b` is expected, but not found\n    "),
        (" but not user:eve", "", "tests/b.yaml:16:"),
        (" 2020-01-01T00:00:00Z", "", "line 2"),
        ("now: ", "now:\u{a0}", "line 2 has a no-break space"),
        ("[user:eve]", "[usr:eve]", "line 8: lock on `usr:eve`"),
        ("type: user", "type: usr", "line 16: the schema has no type `usr`"),
        ("view, type: user", "veiw, type: user", "veiw"),
        (", expect: [doc:b]", "", "line 15: the lookup has no `expect`"),
        ("resource: doc:c,", "", "line 16: give either"),
    ] {
        folder.write("tests/b.yaml", TEST.replace(right, wrong))?;
        let ran = folder.run("validate tests").await?;
        assert!(ran.status == Some(2) && (ran.stdout.contains(says) || ran.stderr.contains(says)), "{says}: {ran:?}");
    }
    Ok(())
}
