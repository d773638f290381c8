//! `portcullis undo`: what comes back, what is left out, and what is refused.

use std::process::Stdio;

use portcullis_client::v1;
use portcullis_client::v1::relationship_update::Operation;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::callers::key_of;
use crate::schemas::now;
use crate::scim::{Provider, key_with};
use crate::shell::{CommandOutput, run_by};

const SCHEMA: &str = "use expiration
definition user {}
definition group { relation member: user }
definition doc {
    relation viewer: user | user with expiration | group#member
    relation banned: user | group#member
    permission view = viewer - banned
}";

/// A secured cluster and its administrator.
pub(crate) struct Office {
    pub(crate) cluster: Cluster,
    pub(crate) key: String,
}

impl Office {
    async fn start() -> anyhow::Result<Self> {
        Self::with_schema(SCHEMA).await
    }

    pub(crate) async fn with_schema(schema: &str) -> anyhow::Result<Self> {
        let cluster = Cluster::start_authenticated(1, &[]).await?;
        let key = key_of(cluster.client(1), "user:root").await?.key;
        let office = Self { cluster, key };
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), schema)?;
        office
            .must(&format!("schema write {}; role create editor --permission doc#edit", file.path().display()))
            .await?;
        Ok(office)
    }

    pub(crate) async fn run(&self, line: &str) -> anyhow::Result<CommandOutput> {
        run_by(&self.cluster, &self.key, &line.split_whitespace().collect::<Vec<_>>()).await
    }

    /// Runs commands that semicolons separate, and returns the output of the last.
    pub(crate) async fn must(&self, lines: &str) -> anyhow::Result<String> {
        let mut printed = String::new();
        for line in lines.split(';') {
            let ran = self.run(line).await?;
            assert_eq!(ran.status, Some(0), "{line}: {ran:?}");
            printed = ran.stdout;
        }
        Ok(printed)
    }

    /// Makes a mistake, and returns the command that undoes it.
    pub(crate) async fn mistake(&self, lines: &str) -> anyhow::Result<String> {
        let line = self.must(&format!("{lines}; audit tail --actor user:root -n 1")).await?;
        let revision = line.split_whitespace().skip_while(|word| *word != "revision").nth(1);
        Ok(format!("undo {}", revision.unwrap_or_default()))
    }

    /// Returns those of the users who have a permission, such as `view doc:a`.
    pub(crate) async fn allowed(&self, users: &str, permission: &str) -> anyhow::Result<String> {
        let mut allowed = Vec::new();
        for user in users.split(' ') {
            let ran = self.run(&format!("check user:{user} {permission}")).await?;
            assert!(matches!(ran.status, Some(0 | 1)), "{ran:?}");
            if ran.status == Some(0) {
                allowed.push(user);
            }
        }
        Ok(allowed.join(" "))
    }
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is not in: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_relationships_return_unless_a_later_removal_names_them() -> anyhow::Result<()> {
    let office = Office::start().await?;
    let users = "ann bob cy dee eve fay gus hal ida";
    for user in users.split(' ') {
        office.must(&format!("relationship create doc:a#viewer@user:{user}")).await?;
    }
    let expiring = "doc:d#viewer@user:ann[expiration:2099-01-01T00:00:00";
    office.must(&format!("relationship create doc:b#viewer@user:ann doc:c1#viewer@user:ann {expiring}Z]")).await?;
    let undo = office.mistake("relationship delete-by doc --idempotency-key once").await?;
    let later = r#"relationship delete-by doc --idempotency-key once;
        relationship delete doc:a#viewer@user:bob --metadata {"ticket":1};
        relationship delete-by doc@user:cy; relationship delete-by doc:a@user:ida --limit 5;
        offboard user:dee; deactivation add user:eve; deactivation remove user:eve;
        relationship delete-object user:fay; audit erase user:gus;
        relationship create doc:a#viewer@user:hal; relationship delete doc:a#viewer@user:hal;
        relationship replace doc:b viewer user:bob; relationship delete-by doc:c*@user:**"#;
    office.must(later).await?;

    let preview = office.run(&format!("{undo} --dry-run")).await?;
    assert_eq!(preview.status, Some(1), "{preview:?}");
    assert_has(&preview.stdout, "+ user:ann view doc:a");
    assert_eq!(office.allowed("ann", "view doc:a").await?, "");
    assert_has(&office.must(&undo).await?, "2 undone, 0 already undone, 10 left out");
    assert_eq!(office.allowed(users, "view doc:a").await?, "ann");
    assert_has(&office.must("relationship read doc:d").await?, expiring);

    office.must(&format!("relationship delete doc:a#viewer@user:ann; {undo}")).await?;
    assert_eq!(office.allowed("ann", "view doc:a").await?, "");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn bans_and_locks_stay_in_force() -> anyhow::Result<()> {
    let office = Office::start().await?;
    for user in ["ann", "bob", "cy"] {
        office.must(&format!("relationship create group:g#member@user:{user}")).await?;
    }
    office.must("relationship create doc:a#viewer@group:g#member").await?;
    let undo = office.mistake("relationship replace doc:a banned user:ann user:bob user:cy").await?;
    office.must("relationship touch doc:a#banned@user:bob").await?;
    assert_eq!(office.run("relationship create doc:a#banned@user:cy").await?.status, Some(2));
    office.must(&undo).await?;
    assert_eq!(office.allowed("ann bob cy", "view doc:a").await?, "ann");

    let undo = office.mistake("relationship delete-object doc:a").await?;
    office.must(&format!("deactivation add user:bob; {undo}; deactivation remove user:bob")).await?;
    assert_eq!(office.allowed("ann bob cy", "view doc:a").await?, "ann");

    office.must("relationship create doc:b#viewer@user:ann doc:b#banned@group:g#member").await?;
    let undo = office.mistake("relationship delete-by doc:b").await?;
    office.must(&format!("relationship delete-by doc:b@group:g --limit 5; {undo}")).await?;
    assert_eq!(office.allowed("ann", "view doc:b").await?, "");

    let undo = office.mistake("relationship create group:suspects#member@user:ann").await?;
    office.must(&format!("lock add group:suspects#member --reason leak; {undo}")).await?;
    assert_eq!(office.allowed("ann", "view doc:a").await?, "");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_grants_return_with_their_windows_and_labels() -> anyhow::Result<()> {
    let office = Office::start().await?;
    for id in ["a", "b", "c", "d", "e", "f"] {
        office.must(&format!("grant user:ann editor doc:{id} --id {id} --tag t{id} --session s{id} --for 1h")).await?;
    }
    let undo = office.mistake("revoke --subject user:ann").await?;
    office.must("revoke b; revoke --tag tc; revoke --session sd; revoke --scope doc:e").await?;
    office.must("grant user:ann editor doc:f --id again; revoke again").await?;
    assert_has(&office.must(&undo).await?, "1 undone, 0 already undone, 5 left out");
    assert_has(&office.must(&undo).await?, "0 undone, 1 already undone, 5 left out");
    assert_eq!(office.allowed("ann", "edit doc:a").await?, "ann");
    let id = format!("a.{}", undo.replace(' ', "-"));
    let old: Value = serde_json::from_str(&office.must("grants get a -o json").await?)?;
    let new: Value = serde_json::from_str(&office.must(&format!("grants get {id} -o json")).await?)?;
    for field in ["end", "session", "tags"] {
        assert!(new[field] == old[field] && !new[field].is_null(), "{old} {new}");
    }

    let undo = office.mistake("revoke --subject user:ann").await?;
    office.must(&format!("revoke a; {undo}")).await?;
    let undo = office.mistake("grant user:bob editor doc:a --tag wrong").await?;
    assert_has(&office.must(&undo).await?, "- user:bob edit doc:a");
    assert_eq!(office.allowed("ann bob", "edit doc:a").await?, "");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_the_identity_provider_has_dropped_stays_out() -> anyhow::Result<()> {
    let office = Office::start().await?;
    office.must("scim enable; relationship create doc:a#viewer@group:eng#member").await?;
    let idp = Provider { cluster: &office.cluster, key: &office.key, tenant: "default" };
    let ann = idp.create("/Users", json!({"userName": "ann"})).await?;
    let members = json!([{"value": ann.rsplit('/').next()}]);
    let group = idp.create("/Groups", json!({"displayName": "eng", "members": members})).await?;
    let undo = office.mistake("relationship delete-by group").await?;
    idp.patch(&group, json!([{"op": "replace", "path": "members", "value": []}])).await?;
    assert_has(&office.must(&undo).await?, "1 left out");
    assert_eq!(office.allowed("ann", "view doc:a").await?, "");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn other_changes_and_callers_are_refused() -> anyhow::Result<()> {
    let office = Office::start().await?;
    let undo = office.mistake("lock add user:eve --reason leak").await?;
    office.run(&undo).await?.assert_refused(&["lock remove"]);
    office.run("undo 1 --tenant nope").await?.assert_refused(&["`nope` does not exist"]);
    office.run("undo 999999").await?.assert_refused(&["no such change", "audit tail"]);
    let undo = office.mistake("--tenant system grant user:bob reader tenant:default").await?;
    for tenant in ["default", "system"] {
        office.run(&format!("{undo} --tenant {tenant}")).await?.assert_refused(&["`system`"]);
    }

    let undo = office.mistake("tenant create acme; --tenant acme relationship create group:a#member@user:ann").await?;
    office.run(&undo).await?.assert_refused(&["check --tenant"]);
    let deletion = office.mistake("tenant delete acme").await?;
    office.run(&format!("{deletion} --tenant acme")).await?.assert_refused(&["tenant import"]);
    office.must("tenant create acme").await?;
    office.run(&format!("{undo} --tenant acme")).await?.assert_refused(&["DeleteTenant"]);

    let undo = office.mistake("relationship create doc:a#viewer@user:ann").await?;
    for right in ["read", "audit"] {
        let key = key_with(&office.cluster, right, "default").await?;
        assert_eq!(run_by(&office.cluster, &key, &undo.split(' ').collect::<Vec<_>>()).await?.status, Some(2));
    }
    assert_eq!(office.allowed("ann", "view doc:a").await?, "ann");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_do_not_return_without_a_ban_that_is_in_doubt() -> anyhow::Result<()> {
    let office = Office::with_schema(&SCHEMA.replace("banned: user", "banned: group")).await?;
    let members = "group:staff#member@user:ann group:staff#member@user:bob";
    let (viewers, ban) = ("doc:a#viewer@group:staff#member", "group:bad#member@user:bob");
    office.must(&format!("relationship create {members} {viewers} {ban} doc:a#banned@group:bad#member")).await?;
    let undo = office.mistake(&format!("relationship delete {viewers} {ban}")).await?;
    office.must("deactivation add user:bob; deactivation remove user:bob").await?;
    let refused = office.run(&undo).await?;
    assert_eq!(refused.status, Some(2), "{refused:?}");
    assert_has(&refused.stderr, ban);
    assert_eq!(office.allowed("ann bob", "view doc:a").await?, "");
    office.must(&format!("relationship touch {ban}; {undo}")).await?;
    assert_eq!(office.allowed("ann bob", "view doc:a").await?, "ann");

    office.must("relationship create doc:a#viewer@user:ann doc:a#viewer@user:bob").await?;
    let undo = office.mistake("relationship delete-by doc:a").await?;
    office.must(&format!("relationship delete-by doc@group:**; {undo}")).await?;
    assert_eq!(office.allowed("ann bob", "view doc:a").await?, "ann");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn access_does_not_outlast_the_end_that_it_would_have_had() -> anyhow::Result<()> {
    let office = Office::start().await?;
    let end = now().plus_ms(5_000);
    let expiring = format!("doc:a#viewer@user:ann[expiration:{end}] doc:a#viewer@user:bob[expiration:{end}]");
    let undo =
        office.mistake(&format!("relationship create {expiring}; relationship touch doc:a#viewer@user:bob")).await?;
    wait::until_true("the expiration", WAIT_TIMEOUT, async || Ok(now() > end)).await?;
    assert_eq!(office.allowed("ann bob", "view doc:a").await?, "bob");
    office.must(&undo).await?;
    assert_eq!(office.allowed("ann bob", "view doc:a").await?, "");

    let undo = office.mistake("grant user:ann editor doc:a; grant user:bob editor doc:a; revoke --scope doc:a").await?;
    office
        .must(&format!("external add user:bob --sponsor user:ann --until 1h; external remove user:bob; {undo}"))
        .await?;
    assert_eq!(office.allowed("ann bob", "edit doc:a").await?, "ann");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_removal_does_not_take_what_a_lock_or_its_limit_would_have_kept() -> anyhow::Result<()> {
    let schema = SCHEMA.replace("definition doc {", "definition folder {}\ndefinition doc {\nrelation parent: folder");
    let office = Office::with_schema(&schema).await?;
    for (id, limit) in [("a", "--limit 1"), ("b", "--limit 1 --partial")] {
        office.must(&format!("relationship create doc:{id}#viewer@user:ann doc:{id}#viewer@user:bob")).await?;
        office.must(&format!("relationship create doc:{id}#banned@user:bob doc:0#banned@user:bob")).await?;
        let undo = office.mistake(&format!("relationship delete-by doc:{id}")).await?;
        office.must(&format!("relationship delete-by doc#banned {limit}; {undo}")).await?;
        assert_eq!(office.allowed("ann bob", &format!("view doc:{id}")).await?, "ann");
    }
    for (id, removal) in [("c", "offboard"), ("d", "relationship delete-object")] {
        let link = format!("doc:{id}#parent@folder:{id}");
        office.must(&format!("relationship create doc:{id}#viewer@user:bob {link}")).await?;
        let undo =
            office.mistake(&format!("lock add folder:{id} --reason leak; relationship delete-by doc:{id}")).await?;
        office.must(&format!("{removal} folder:{id}")).await?;
        assert_has(&office.run(&undo).await?.stderr, &link);
        assert_eq!(office.allowed("bob", &format!("view doc:{id}")).await?, "");
    }
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ban_that_the_mistake_made_expire_returns() -> anyhow::Result<()> {
    let office = Office::with_schema(&SCHEMA.replace("banned: user", "banned: user | user with expiration")).await?;
    office.must("relationship create doc:a#viewer@user:bob doc:a#banned@user:bob").await?;
    let end = now().plus_ms(5_000);
    let undo = office.mistake(&format!("relationship touch doc:a#banned@user:bob[expiration:{end}]")).await?;
    wait::until_true("the deletion of the expired ban", WAIT_TIMEOUT, async || {
        Ok(office.must("audit tail").await?.contains("ExpireRelationships"))
    })
    .await?;
    assert_eq!(office.allowed("bob", "view doc:a").await?, "bob");
    office.must(&undo).await?;
    assert_eq!(office.allowed("bob", "view doc:a").await?, "");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_lock_on_the_banned_keeps_its_members() -> anyhow::Result<()> {
    let office = Office::start().await?;
    office.must("relationship create doc:a#viewer@user:ann doc:a#viewer@user:bob").await?;
    let undo = office.mistake("relationship create doc:b#banned@user:bob").await?;
    office.must(&format!("lock add doc:b#banned --reason leak; {undo}")).await?;
    assert_eq!(office.allowed("ann bob", "view doc:a").await?, "ann");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_the_old_id_names_the_restored_grant() -> anyhow::Result<()> {
    let office = Office::start().await?;
    office.must("grant user:ann editor doc:a --id g0; revoke g0").await?;
    let undo = office.mistake("grant user:ann editor doc:a --id g1; revoke g1").await?;
    office.run(&format!("{undo} --dry-run --metadata [1]")).await?.assert_refused(&["JSON object"]);
    office.must(&undo).await?;
    assert!(office.run("revoke g1").await?.stderr.contains("restored `g1` as `g1.undo-"));
    assert!(!office.run("revoke g0").await?.stderr.contains("warning"));
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_a_later_locked_group_gets_no_expiration_back() -> anyhow::Result<()> {
    let office = Office::with_schema(&SCHEMA.replace("member: user", "member: user | user with expiration")).await?;
    office.must("relationship create group:x#member@user:bob[expiration:2099-01-01T00:00:00Z]").await?;
    let undo = office.mistake("relationship touch group:x#member@user:bob").await?;
    assert_has(&office.must(&format!("lock add group:x#member --reason leak; {undo}")).await?, "the later lock");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_later_locked_permission_subtracts_is_left_out() -> anyhow::Result<()> {
    let group = "member: user\nrelation cleared: user\npermission suspect = member - cleared";
    let office = Office::with_schema(&SCHEMA.replace("member: user", group)).await?;
    office.must("relationship create doc:a#viewer@user:bob group:x#member@user:bob group:x#cleared@user:bob").await?;
    let undo = office.mistake("relationship delete group:x#cleared@user:bob").await?;
    assert_has(&office.must(&format!("lock add group:x#suspect --reason leak; {undo}")).await?, "the later lock");
    assert_eq!(office.allowed("bob", "view doc:a").await?, "");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn viewers_return_without_a_ban_only_on_request() -> anyhow::Result<()> {
    let schema = SCHEMA
        .replace("viewer: user", "viewer: user:* | user")
        .replace("banned: user", "banned: user | user with expiration");
    let office = Office::with_schema(&schema).await?;
    for (user, later) in [
        ("ann", "relationship delete-by doc#banned"),
        ("bob", "relationship create doc:bob#banned@user:bob[expiration:2099-01-01T00:00:00Z]"),
        ("cy", "relationship delete doc:cy#banned@user:cy"),
        ("dee", "audit erase user:dee"),
    ] {
        office.must(&format!("relationship create doc:{user}#viewer@user:* doc:{user}#banned@user:{user}")).await?;
        let undo = office.mistake(&format!("relationship delete-by doc:{user}")).await?;
        office.must(later).await?;
        for flag in ["--dry-run", "--yes"] {
            let refused = office.run(&format!("{undo} {flag}")).await?;
            assert_eq!(refused.status, Some(2), "{later}: {refused:?}");
            assert_has(&refused.stderr, &format!("`restore doc:{user}#banned@"));
        }
        let view = format!("view doc:{user}");
        assert_eq!(office.allowed(&format!("{user} zoe"), &view).await?, "");
        office.must(&format!("{undo} --allow-partial")).await?;
        assert_eq!(office.allowed("zoe", &view).await?, "zoe");
    }
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_is_left_out_is_named_and_does_not_stop_the_others() -> anyhow::Result<()> {
    let office = Office::start().await?;
    let undo = office.mistake("relationship create doc:a#viewer@user:ann doc:a#viewer@user:bob").await?;
    office.must("relationship touch doc:a#viewer@user:bob").await?;
    let ran = office.run(&undo).await?;
    assert_eq!(ran.status, Some(0), "{ran:?}");
    assert_has(&ran.stderr, "`remove doc:a#viewer@user:bob` is left out");
    assert_eq!(office.allowed("ann bob", "view doc:a").await?, "bob");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_and_touching_in_one_write_counts_as_a_touch() -> anyhow::Result<()> {
    let office = Office::with_schema(&SCHEMA.replace("member: user", "member: user | user with expiration")).await?;
    office.must("relationship create group:x#member@user:bob[expiration:2099-01-01T00:00:00Z]").await?;
    let updates = [Operation::Delete, Operation::Touch].map(|operation| v1::RelationshipUpdate {
        operation: operation.into(),
        relationship: "group:x#member@user:bob".to_owned(),
    });
    let request = v1::WriteRelationshipsRequest { updates: updates.into(), ..Default::default() };
    let revision = office.cluster.client(1).write_relationships(request).await?.position.unwrap_or_default().revision;
    let printed = office.must(&format!("lock add group:x#member --reason leak; undo {revision}")).await?;
    assert_has(&printed, "the later lock");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_locked_group_may_subtract_another_groups_members() -> anyhow::Result<()> {
    let team = "definition team { relation all: user\nrelation staff: group#member\npermission guest = all - staff }";
    let schema = SCHEMA.replace("member: user", "member: user | team#guest");
    let office = Office::with_schema(&format!("{schema}\n{team}")).await?;
    office.must("relationship create doc:a#viewer@user:bob group:x#member@team:t#guest team:t#all@user:bob").await?;
    office.must("relationship create team:t#staff@group:s#member group:s#member@user:bob").await?;
    let undo = office.mistake("relationship delete group:s#member@user:bob").await?;
    office.must(&format!("lock add group:x#member --reason leak; {undo}")).await?;
    assert_eq!(office.allowed("bob", "view doc:a").await?, "");
    office.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ban_that_is_deleted_during_the_prompt_stops_the_undo() -> anyhow::Result<()> {
    assert_stopped_at_prompt("relationship delete-by doc#banned").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_is_replaced_during_the_prompt_stops_the_undo() -> anyhow::Result<()> {
    assert_stopped_at_prompt("lock remove leak; lock add doc:b#viewer --id leak --reason leak").await
}

async fn assert_stopped_at_prompt(meanwhile: &str) -> anyhow::Result<()> {
    let office = Office::start().await?;
    office.must("relationship create doc:a#viewer@user:bob doc:a#banned@user:bob").await?;
    let undo = office.mistake("relationship delete-by doc:a").await?;
    office.must("relationship touch doc:a#banned@user:bob; lock add user:zed --id leak --reason leak").await?;
    let line = format!("'{}' {undo}", portcullis_tests::binary::portcullis()?.display());
    let mut terminal = tokio::process::Command::new("script")
        .args(["--quiet", "--return", "--command", &line, "/dev/null"])
        .env("PORTCULLIS_API_KEY", &office.key)
        .env("PORTCULLIS_CA_FILE", office.cluster.authorities(1))
        .env("PORTCULLIS_ENDPOINT", &office.cluster.node(1).client_address)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut screen = BufReader::new(terminal.stdout.take().unwrap());
    let mut shown = Vec::new();
    while !shown.ends_with(b"[y/N]") {
        assert_ne!(screen.read_until(b']', &mut shown).await?, 0);
    }
    office.must(meanwhile).await?;
    terminal.stdin.as_mut().unwrap().write_all(b"y\n").await?;
    assert_eq!(terminal.wait().await?.code(), Some(2));
    assert_eq!(office.allowed("bob", "view doc:a").await?, "");
    office.cluster.finish()
}
