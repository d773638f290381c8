//! Audit records, decision logs, alerts and erasures say what is true, whatever users have typed.

use std::collections::BTreeSet;
use std::fs;

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use serde_json::Value;

use crate::endpoint::{Endpoint, ReceivedRequest};
use crate::shell::{CommandOutput, first_lines, run_in};

/// A cluster with the role `viewer`, and a folder for files. Commands are split at spaces, and `@/` stands for that folder.
struct Fixture {
    cluster: Cluster,
    folder: tempfile::TempDir,
}

impl Fixture {
    async fn start(nodes: u64, flags: &[&str]) -> anyhow::Result<Self> {
        let cluster = Cluster::start_with(nodes, &[&["--webhook-allow", "127.0.0.0/8"], flags].concat()).await?;
        cluster.client(1).create_role(requests::role("viewer", ["document#view"])).await?;
        Ok(Self { cluster, folder: tempfile::tempdir()? })
    }

    async fn at(&self, node: u64, line: &str) -> anyhow::Result<CommandOutput> {
        let line = line.replace("@/", &format!("{}/", self.folder.path().display()));
        let endpoint = &self.cluster.node(node).client_address;
        run_in(&[("PORTCULLIS_ENDPOINT", endpoint)], &line.split(' ').collect::<Vec<_>>()).await
    }

    /// Runs commands that must succeed, and returns the output of the last.
    async fn run(&self, lines: &[&str]) -> anyhow::Result<String> {
        let mut printed = String::new();
        for line in lines {
            let output = self.at(1, line).await?;
            assert_eq!(output.status, Some(0), "{line}: {output:?}");
            printed = output.stdout;
        }
        Ok(printed)
    }

    async fn until_printed(&self, line: &str, text: &str) -> anyhow::Result<()> {
        wait::until_true(text, WAIT_TIMEOUT, async || Ok(self.run(&[line]).await?.contains(text))).await
    }

    async fn confirmation(&self, grant: &str) -> anyhow::Result<v1::grant::confirmation::State> {
        let request = v1::GetGrantRequest { id: grant.to_owned(), ..<_>::default() };
        Ok(self.cluster.client(1).get_grant(request).await?.grant.unwrap_or_default().confirmations[0].state())
    }

    async fn until_confirmation(&self, grant: &str, state: v1::grant::confirmation::State) -> anyhow::Result<()> {
        let what = format!("`{grant}` to be {state:?}");
        wait::until_true(&what, WAIT_TIMEOUT, async || Ok(self.confirmation(grant).await? == state)).await
    }
}

fn entitlement(reviewer: &str) -> String {
    let who = "--who user:* --who employee:*";
    format!(
        "entitlement create read --role viewer --scope document:plan {who} --max 1h --max-total 8h --approve 1\tof\t{reviewer}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn no_node_returns_an_erased_name_or_its_reasons() -> anyhow::Result<()> {
    let fixture = Fixture::start(3, &[]).await?;
    let mut endpoint = Endpoint::open().await?;
    endpoint.close().await;
    let hook = format!("webhook create hook --url {}", endpoint.url());
    let first = fixture.cluster.client(1).create_role(requests::role("other", ["document#edit"])).await?;
    let since = first.position.unwrap_or_default().token;
    let others: Vec<String> = (0..8).map(|nth| format!("group:eng#member@user:a{nth}")).collect();
    let keyed = "relationship create group:ops#member@employee:zebulon --idempotency-key 7d44/employee:zebulon/ops";
    fixture
        .run(&[
            &hook,
            &entitlement("user:lead"),
            "grant employee:zebulon viewer document:memo --id g1 --reason mark-grant",
            "--as employee:zebulon request create read --id r1 --reason mark-request",
            "--as user:lead review deny r1 --reason mark-denial",
            "relationship create employee:zebulon#parent@department:sales",
            "relationship delete employee:zebulon#parent@department:sales",
            &format!("relationship create {} group:eng#member@employee:zebulon --reason mark-batch", others.join(" ")),
            keyed,
            "entitlement create own --role viewer --scope document:own --who employee:zebulon --max 1h",
            "entitlement delete own --reason mark-replaced",
            "grant user:bob viewer document:memo --id g2 --reason unrelated",
        ])
        .await?;
    fixture.at(1, "grant employee:zebulon missing document:memo --reason mark-refusal").await?;
    fixture.run(&["offboard employee:zebulon --reason mark-offboarding"]).await?;
    let watch = async |node| {
        let endpoint = &fixture.cluster.node(node).client_address;
        anyhow::Ok(first_lines(&["--endpoint", endpoint, "-o", "json", "watch", "--since", &since], 5).await?.concat())
    };
    for node in 1..=3 {
        assert!(watch(node).await?.contains("zebulon"));
    }

    fixture
        .at(1, "audit erase employee:zebulon --reason for/employee:zebulon")
        .await?
        .assert_refused(&["leave the name out"]);
    // Without a warning: no leaf keeps the name.
    fixture.at(1, "audit erase employee:zebulon").await?.done();
    let is_clean = |text: &str| !text.contains("zebulon") && !text.contains("mark-");
    for node in 1..=3 {
        let texts = [watch(node).await?, fixture.at(node, "audit tail --since 0 --records").await?.done()];
        assert!(texts.iter().all(|text| is_clean(text)) && texts[1].contains("unrelated"), "{texts:?}");
    }
    fixture.run(&["audit export --out @/log"]).await?;
    assert!(is_clean(&fs::read_to_string(fixture.folder.path().join("log"))?));
    endpoint.reopen().await?;
    let has_all = async || Ok(endpoint.taken().iter().any(|event| event.body.contains("unrelated")));
    wait::until_true("the pending events", WAIT_TIMEOUT, has_all).await?;
    assert!(endpoint.taken().iter().all(|event| is_clean(&event.body)), "{:?}", endpoint.taken());
    // A late retry must not add the member again.
    assert!(is_clean(&fixture.run(&[keyed, "relationship read group:ops"]).await?));
    fixture.cluster.agreed_hash().await?;
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_changes_no_decision_about_another_subject() -> anyhow::Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let schema = "caveat escorted(by string, escort string) { by == escort } definition user {} definition employee {} \
                  definition group { relation member: user } \
                  definition document { relation guest: user with escorted permission view = guest }";
    fs::write(fixture.folder.path().join("schema"), schema)?;
    fixture
        .run(&[
            "schema write @/schema",
            r#"relationship create document:memo#guest@user:bob[escorted:{"escort":"user:zebulon"}]"#,
            "relationship create group:leads#member@user:zebulon",
            &format!("{} --justification ticket:OPS-.*", entitlement("group:leads#member")),
            "--as user:cy request create read --id r1 --for 10m --reason work --ticket OPS-1",
            "--as user:zebulon review approve r1 --reason mark-approval",
        ])
        .await?;
    let then = fixture.run(&["relationship delete group:leads#member@user:zebulon"]).await?;
    let then = then.split_whitespace().last().unwrap_or_default();
    fixture.run(&["relationship delete document:memo#guest@user:bob", "audit erase user:zebulon"]).await?;
    fixture
        .run(&["--as user:cy request create read --id r2 --beneficiary user:dee --reason work --ticket OPS-2"])
        .await?;
    fixture.run(&["relationship create group:leads#member@user:lead", "--as user:lead review approve r2"]).await?;
    fixture.at(1, "audit erase user:cy").await?.assert_refused(&["`r2`"]);
    let past = format!(r#"check user:bob view document:memo --at {then} --context {{"by":"user:zebulon"}}"#);
    fixture.run(&[&past, "--as user:cy renew r1 --for 30m"]).await?;
    let request = fixture.run(&["request get r1"]).await?;
    assert!(!request.contains("zebulon") && !request.contains("mark-"), "{request}");
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_erasure_allows_nothing_that_was_denied() -> anyhow::Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let schema = "definition user { relation manager: user } definition pad { relation owner: user } \
                  definition document { relation guest: user:* relation banned: user#manager \
                  permission view = guest - banned }";
    fs::write(fixture.folder.path().join("schema"), schema)?;
    // More rows than one commit erases lie between the two relationships of the ban.
    let pads: Vec<String> = (0..1_500).map(|nth| format!("pad:p{nth}#owner@user:ann")).collect();
    fs::write(fixture.folder.path().join("pads"), pads.join("\n"))?;
    let ban = "document:memo#banned@user:ann#manager user:ann#manager@user:boss";
    let create = format!("relationship create document:memo#guest@user:* {ban}");
    let then = fixture.run(&["schema write @/schema", "relationship import @/pads", &create]).await?;
    let past =
        format!("check user:boss view document:memo --at {}", then.split_whitespace().last().unwrap_or_default());
    fixture.run(&[&format!("relationship delete {ban}"), "offboard user:ann"]).await?;

    let (mut statuses, client) = (Vec::new(), fixture.cluster.client(1));
    let mut request =
        v1::EraseSubjectsRequest { subjects: vec!["user:ann".to_owned()], forget_not_before: true, ..<_>::default() };
    while statuses.is_empty() || !request.cursor.is_empty() {
        let step = client.erase_subjects(request.clone()).await?;
        request.cursor = step.next_cursor;
        if step.records > 100 {
            assert_eq!(fixture.at(1, "check user:ann view document:memo").await?.status, Some(1));
        }
        let check = fixture.at(1, &past).await?;
        assert!(check.status == Some(1) || check.stderr.contains("is not complete"), "{check:?}");
        statuses.push(check.status);
    }
    assert!(statuses.contains(&Some(2)) && statuses.ends_with(&[Some(1)]), "{statuses:?}");
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_text_stays_on_its_line() -> anyhow::Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let reason = "--reason work\nFORGED\u{1b}[2K\r\u{9b}";
    let request = format!("--as user:eve request create read --id r1 {reason} --ticket x\nFORGED");
    fixture.run(&[&entitlement("user:lead"), &request]).await?;
    for line in ["--as user:lead review deny r1", "lock add user:cy --id l1", "deactivation add user:dee"] {
        fixture.run(&[&format!("{line} {reason}")]).await?;
    }
    let reads =
        ["audit tail", "audit tail --records", "request get r1", "lock list", "lock get l1", "deactivation list"];
    for line in reads.into_iter().chain(["deactivation get user:dee", "-o json audit tail"]) {
        let printed = fixture.run(&[line]).await?;
        assert!(printed.contains(r"\nFORGED\u001b[2K\r\u009b"), "{line}: {printed:?}");
        assert!(!printed.contains(|one: char| one.is_control() && one != '\n'), "{line}: {printed:?}");
        assert!(printed.lines().all(|line| !line.trim_start().starts_with("FORGED")), "{line}: {printed:?}");
    }
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_accepted_can_be_read_and_verified() -> anyhow::Result<()> {
    let mut fixture = Fixture::start(1, &["--decision-log", "*"]).await?;
    let deep = format!("{}1{}", r#"{"a":"#.repeat(127), "}".repeat(127));
    let data = fixture.cluster.node(1).data_dir.display().to_string();
    let (verify, mut ids) = (format!("audit decisions verify {data}"), BTreeSet::new());
    for nth in 1..=2 {
        assert_eq!(
            fixture.at(1, &format!("check user:u{nth} view document:a --context {deep}")).await?.status,
            Some(1)
        );
        fixture.until_printed(&verify, &format!("intact: {nth} decisions")).await?;
        fixture.run(&[&format!("audit decisions export --data-dir {data} --out @/{nth} --format ocsf")]).await?;
        for line in fs::read_to_string(fixture.folder.path().join(nth.to_string()))?.lines() {
            let id = line.split(r#""uid":"/nodes"#).nth(1).and_then(|rest| rest.split('"').next());
            ids.insert((id.map(str::to_owned), line.to_owned()));
        }
    }
    assert_eq!(ids.iter().map(|(id, _)| id).collect::<BTreeSet<_>>().len(), ids.len(), "an id names two entries");
    fixture.run(&[&format!("{verify}/decisions/0000000001.jsonl"), &format!("audit replay {data}")]).await?;
    fixture.cluster.kill(1)?;
    fixture.cluster.restart(1).await?;
    fixture.run(&[&verify]).await?;

    fs::write(fixture.folder.path().join("head"), fixture.run(&["audit head"]).await?)?;
    let key = fixture.run(&["audit keys"]).await?;
    let write = format!("relationship create group:eng#member@user:zebulon --reason why --metadata {deep}");
    let shown = fixture.run(&[&write, "audit tail -n 1 --records"]).await?;
    let next = shown.split(' ').next().unwrap_or_default().parse::<u64>()? + 1;
    fixture.run(&["offboard user:zebulon", "audit erase user:zebulon", "audit export --out @/all"]).await?;
    let verify = |file: &str| format!("-o json audit verify @/{file} --key {}", key.trim());
    let all: Value = serde_json::from_str(&fixture.run(&[&verify("all")]).await?)?;
    assert_eq!((&all["omitted"]["names"], &all["omitted"]["records"]), (&1.into(), &all["treeSize"]), "{all}");
    assert!(all["omitted"]["reasons"].as_u64() >= Some(1), "{all}");
    fixture
        .run(&[&format!("audit export --from {next} --out @/range"), "audit rotate-key", "audit export --out @/new"])
        .await?;
    for line in [format!("{} --previous-head @/head", verify("range")), verify("new")] {
        let output = fixture.at(1, &line).await?;
        assert!(output.status == Some(2) && output.stdout.contains("cannotTell"), "{output:?}");
    }
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_is_unknown_only_if_its_own_event_was_discarded() -> anyhow::Result<()> {
    use v1::grant::confirmation::State;
    let (fixture, endpoint) = (Fixture::start(1, &["--webhook-attempts", "1"]).await?, Endpoint::open().await?);
    fixture.run(&["grant user:ann viewer document:older --id older"]).await?;
    fixture.run(&[&format!("webhook create hook --url {} --confirm", endpoint.url())]).await?;
    fixture.run(&[&format!("webhook create plain --url {} --event role.deleted", endpoint.url())]).await?;
    let grant = async |id: &str| {
        let request = requests::grant(id, "user:ann", "viewer", &format!("document:{id}"));
        fixture.cluster.client(1).create_grant(request).await.map(drop)
    };
    for (id, status, state) in
        [("before", 200, State::Confirmed), ("lost", 503, State::Failed), ("between", 200, State::Confirmed)]
    {
        endpoint.answer(status);
        grant(id).await?;
        fixture.until_confirmation(id, state).await?;
    }
    endpoint.answer(503);
    for batch in 0..50 {
        let ids: Vec<String> = (0..20).map(|nth| format!("g{batch}-{nth}")).collect();
        futures::future::try_join_all(ids.iter().map(|id| grant(id))).await?;
        // On a busy machine, a thousand deliveries take longer than one wait.
        fixture.until_confirmation(&ids[0], State::Failed).await?;
    }
    fixture.until_confirmation("lost", State::Unknown).await?;
    endpoint.answer(200);
    fixture.run(&["webhook redeliver hook"]).await?;
    for batch in 0..50 {
        fixture.until_confirmation(&format!("g{batch}-0"), State::Confirmed).await?;
    }
    fixture.until_printed("webhook get hook", " 0 dead letters").await?;
    grant("after").await?;
    for id in ["after", "before", "between", "g0-0"] {
        fixture.until_confirmation(id, State::Confirmed).await?;
    }
    assert_eq!(fixture.confirmation("lost").await?, State::Unknown);
    // Only a webhook that confirms grants has a status, and only for the grants after its creation.
    for (id, statuses) in [("older", 0), ("after", 1)] {
        let request = v1::GetGrantRequest { id: id.to_owned(), ..<_>::default() };
        let grant = fixture.cluster.client(1).get_grant(request).await?.grant.unwrap_or_default();
        assert_eq!(grant.confirmations.len(), statuses, "{id}");
    }
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn rotating_a_secret_loses_no_event() -> anyhow::Result<()> {
    let (fixture, endpoint) = (Fixture::start(1, &[]).await?, Endpoint::open().await?);
    let old = fixture.run(&[&format!("webhook create hook --url {}", endpoint.url())]).await?;
    endpoint.answer(503);
    let new = fixture.run(&["grant user:ann viewer document:a", "webhook rotate-secret hook"]).await?;
    // An attempt that began before the rotation has only the old signature, and any event may be repeated.
    let first = async |is_awaited: &dyn Fn(&ReceivedRequest) -> bool| {
        wait::until("an event", WAIT_TIMEOUT, async || Ok(endpoint.taken().into_iter().find(is_awaited))).await
    };
    let event = first(&|event| event.is_signed(new.trim())).await?;
    assert!(old != new && event.is_signed(old.trim()) && event.body.contains("user:ann"), "{event:?}");
    endpoint.answer(204);
    let last = fixture.run(&["webhook rotate-secret hook --overlap 0s"]).await?;
    let records = fixture.run(&["grant user:bob viewer document:a", "-o json audit tail --records"]).await?;
    let event = first(&|event| event.body.contains("user:bob")).await?;
    assert!(event.is_signed(last.trim()) && !event.is_signed(new.trim()) && !event.is_signed(old.trim()), "{event:?}");
    assert!(records.contains("RotateWebhookSecret") && !records.to_lowercase().contains("sealed"), "{records}");
    fixture.at(1, "webhook rotate-secret hook --overlap 31d").await?.assert_refused(&["30 days"]);
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn self_expansion_is_judged_by_the_state_in_which_it_happened() -> anyhow::Result<()> {
    let mut fixture = Fixture::start(1, &["--signals", "off"]).await?;
    fixture
        .run(&[
            "role create staff --permission document#comment --inherits viewer",
            "grant user:editor staff document:plan --id staff",
            "grant group:admins#member viewer document:vault --id admins",
            "relationship create group:admins#member@group:ops#member",
            "--as user:early relationship create group:later#member@user:early",
            "--as user:joiner relationship create group:ops#member@user:joiner",
            "--as user:editor role edit viewer --add-permission document#delete",
            // The present state says the opposite about all three.
            "grant group:later#member viewer document:vault",
            "revoke staff admins",
        ])
        .await?;
    fixture.cluster.kill(1)?;
    fixture.cluster.set_flags(1, &[]);
    fixture.cluster.restart(1).await?;
    let alerts = "audit tail --command RaiseAlert";
    fixture.until_printed(alerts, "self-expansion about user:editor with role:viewer").await?;
    let raised = fixture.run(&[alerts]).await?;
    assert!(raised.contains("about user:joiner with group:ops") && !raised.contains("user:early"), "{raised}");
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_a_group_through_an_arrow_is_self_expansion() -> anyhow::Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let schema = "definition user {} definition document {} \
                  definition team { relation direct: user relation part: team permission member = direct + part->member }";
    fs::write(fixture.folder.path().join("schema"), schema)?;
    fixture
        .run(&[
            "schema write @/schema",
            "grant team:admins#member viewer document:vault",
            "relationship create team:own#direct@user:joiner",
            "--as user:clerk relationship create team:admins#part@team:other",
            "--as user:joiner relationship create team:admins#part@team:own",
        ])
        .await?;
    let alerts = "audit tail --command RaiseAlert";
    fixture.until_printed(alerts, "self-expansion about user:joiner with team:admins").await?;
    assert!(!fixture.run(&[alerts]).await?.contains("user:clerk"));
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn self_expansion_is_found_in_a_large_write_after_its_grant_has_ended() -> anyhow::Result<()> {
    let mut fixture = Fixture::start(1, &["--signals", "off"]).await?;
    let schema = "definition user {} definition document {} definition team { relation member: user } \
                  definition unit { relation team: team permission staff = team->member }";
    fs::write(fixture.folder.path().join("schema"), schema)?;
    let others = (0..40).map(|n| format!("team:ops#member@user:u{n}")).collect::<Vec<_>>().join(" ");
    fixture
        .run(&[
            "schema write @/schema",
            "grant team:other#member viewer document:plan",
            "grant unit:hr#staff viewer document:plan --id hr",
            "grant unit:it#staff viewer document:vault --id it",
            "relationship create unit:it#team@team:ops",
            &format!("--as user:joiner relationship create {others} team:ops#member@user:joiner"),
            "revoke hr it",
        ])
        .await?;
    fixture.cluster.kill(1)?;
    fixture.cluster.set_flags(1, &[]);
    fixture.cluster.restart(1).await?;
    fixture.until_printed("audit tail --command RaiseAlert", "self-expansion about user:joiner with team:ops").await?;
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_denials_hide_no_probing_and_counts_end_with_an_erasure() -> anyhow::Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    let deny = async |subject: &str, documents: Vec<u32>| {
        let item = |document| v1::CheckItem {
            subject: subject.to_owned(),
            permission: "view".to_owned(),
            resource: format!("document:{document}"),
            ..<_>::default()
        };
        let request = v1::BatchCheckRequest { items: documents.into_iter().map(item).collect(), ..<_>::default() };
        fixture.cluster.client(1).batch_check(request).await.map(drop)
    };
    let alerts = "audit tail --command RaiseAlert";
    deny("user:zebulon", vec![0; 49]).await?;
    deny("user:eve", [0; 55].into_iter().chain(1..45).collect()).await?;
    fixture.until_printed(alerts, "probing about user:eve").await?;

    fixture.run(&["audit erase user:zebulon"]).await?;
    // The alert about another subject shows that the earlier denials have been counted.
    for marker in ["user:first", "user:second"] {
        deny("user:zebulon", vec![0; 2]).await?;
        deny(marker, vec![0; 50]).await?;
        fixture.until_printed(alerts, marker).await?;
    }
    assert!(!fixture.run(&[alerts]).await?.contains("zebulon"));
    fixture.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_removes_the_reasons_of_review_decisions_on_the_subjects_grants() -> anyhow::Result<()> {
    let fixture = Fixture::start(1, &[]).await?;
    fixture
        .run(&[
            "grant user:zebulon viewer document:a --id kept",
            "grant user:zebulon viewer document:b --id ended",
            "grant user:bob viewer document:a --id other",
            "access-review create q3 --role viewer --reviewer user:lea --due 14d --unanswered keep --reason quarter",
            "--as user:lea access-review certify q3 kept ended --reason mark-certified",
            "--as user:lea access-review revoke q3 ended --reason mark-revoked",
            "--as user:lea access-review certify q3 other --reason unrelated",
            "access-review complete q3",
            "offboard user:zebulon",
        ])
        .await?;
    fixture.at(1, "--as user:lea access-review revoke q3 kept --reason mark-refused").await?.assert_refused(&["q3"]);
    fixture.run(&["audit erase user:zebulon"]).await?;
    for line in ["audit tail --since 0 --records", "tenant export default -"] {
        let printed = fixture.run(&[line]).await?;
        assert!(!printed.contains("mark-") && printed.contains("unrelated"), "{line}: {printed}");
    }
    let key = fixture.run(&["audit export --records --out @/log", "audit keys"]).await?;
    fixture.run(&[&format!("audit verify @/log --key {}", key.trim())]).await?;
    fixture.cluster.finish()
}
