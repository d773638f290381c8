//! The console's messages, states, orders and filters are true.

use portcullis_client::v1;
use portcullis_tests::dev::Dev;
use portcullis_tests::{Cluster, requests};

use super::browser::{Browser, escape};
use super::{assert_shows, between, hidden, run};
use crate::secured::Secured;
use crate::shell::run_in;

const SAMPLE: [&str; 3] = ["--nodes", "1", "--sample"];

async fn user(dev: &Dev, name: &str) -> anyhow::Result<Browser> {
    Browser::acting_as(&dev.nodes[0].http, &format!("user:{name}")).await
}

async fn warnings(dev: &Dev, args: &str) -> anyhow::Result<String> {
    let args: Vec<&str> = args.split(' ').collect();
    Ok(run_in(&[("PORTCULLIS_ENDPOINT", &dev.nodes[0].client)], &args).await?.stderr)
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_and_approvals_state_their_result() -> anyhow::Result<()> {
    let dev = Dev::start(&SAMPLE).await?;
    let (alice, bob) = (user(&dev, "alice").await?, user(&dev, "bob").await?);
    for (duration, says) in
        [("30m", "still ends at <time"), ("3h", "renewed. It now ends at <time"), ("7h", "but only until <time")]
    {
        assert_shows(
            &alice.submit("/ui/grants/renew", &[("id", "alice-orders"), ("duration", duration)]).await?,
            &[says],
        );
    }
    assert!(warnings(&dev, "--as user:alice renew alice-orders --for 30m").await?.contains("the end did not move"));

    let shown = hidden(&bob.get("/ui/approvals/request?id=alice-budget").await?, "shown")?;
    let decision =
        |verdict, duration| [("id", "alice-budget"), ("shown", &*shown), ("verdict", verdict), ("duration", duration)];
    bob.post("/ui/approvals/decide", &decision("approve", "5h")).await?.assert_refused(400, "longer than the 4h");
    bob.post("/ui/approvals/decide", &decision("deny", "1h")).await?.assert_refused(400, "takes no duration");
    assert_shows(
        &bob.submit("/ui/approvals/decide", &decision("approve", "1h")).await?,
        &["for 1h", "holds it until <time"],
    );
    assert!(
        warnings(&dev, "--as user:bob review approve erin-billing --for 45m").await?.contains("longer than the 30m")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approver_is_shown_what_the_role_has_gained() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "--tenant system role create approver --permission tenant#review
         role create operator --permission server#restart
         entitlement create prod --role operator --scope server:db --who user:olga --max 1h --approve 1~of~user:lena
         --as user:olga request create prod --id r",
    )
    .await?;
    let lena = Browser::with_key(&node.cluster, &node.holder("user:lena", "approver", "default").await?).await?;
    node.set_up("role edit operator --add-permission server#wipe").await?;
    assert_shows(&lena.get("/ui/approvals/request?id=r").await?, &["has gained these permissions", "server#wipe"]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approver_without_read_is_told_the_end() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "--tenant system role create approver --permission tenant#review
         role create operator --permission server#restart
         entitlement create prod --role operator --scope server:db --who user:olga --max 1h --approve 1~of~user:lena
         --as user:olga request create prod --id r",
    )
    .await?;
    let lena = Browser::with_key(&node.cluster, &node.holder("user:lena", "approver", "default").await?).await?;
    let shown = hidden(&lena.get("/ui/approvals/request?id=r").await?, "shown")?;
    let decision = [("id", "r"), ("shown", &*shown), ("verdict", "approve")];
    assert_shows(&lena.submit("/ui/approvals/decide", &decision).await?, &["holds it until <time"]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_renewal_does_not_deny_its_effect() -> anyhow::Result<()> {
    let dev = Dev::start(&SAMPLE).await?;
    let alice = user(&dev, "alice").await?;
    let ends = hidden(&alice.get("/ui/").await?, "ends")?;
    let form = [("id", "alice-orders"), ("ends", ends.as_str()), ("duration", "3h"), ("_key", "once")];
    for says in ["was renewed", "Your access now ends at <time"] {
        assert_shows(&alice.submit("/ui/grants/renew", &form).await?, &[says]);
    }
    for _ in 0..2 {
        let printed = warnings(&dev, "--as user:alice renew alice-orders --for 210m --idempotency-key k").await?;
        assert!(!printed.contains("did not move"), "{printed}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_approval_applies_to_the_permissions_that_were_shown() -> anyhow::Result<()> {
    let dev = Dev::start(&SAMPLE).await?;
    let bob = user(&dev, "bob").await?;
    let look = async || hidden(&bob.get("/ui/approvals/request?id=alice-budget").await?, "shown");
    let approve = async |shown: &str| {
        bob.post(
            "/ui/approvals/decide",
            &[("id", "alice-budget"), ("verdict", "approve"), ("shown", shown), ("_key", "k")],
        )
        .await
    };
    run(&dev, "role create base --permission folder#view").await?;
    for change in [
        "role update viewer --permission document#view folder#view database#query --inherits base",
        "role edit base --add-permission document#edit",
    ] {
        let shown = look().await?;
        run(&dev, change).await?;
        approve(&shown).await?.assert_refused(409, "nothing was approved");
    }
    approve("").await?.assert_refused(409, "nothing was approved");
    assert!(run(&dev, "request get alice-budget").await?.contains("PENDING"));
    let shown = look().await?;
    assert_eq!(approve(&shown).await?.status, 303);
    run(&dev, "role edit base --add-permission database#write").await?;
    assert_eq!(approve(&shown).await?.status, 303, "a retry gets its first outcome");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_cannot_be_approved_is_not_shown_as_pending() -> anyhow::Result<()> {
    let dev = Dev::start(&SAMPLE).await?;
    let (alice, erin, bob) = (user(&dev, "alice").await?, user(&dev, "erin").await?, user(&dev, "bob").await?);
    run(&dev, "--as user:erin request create finance-documents --id unwanted --reason r").await?;
    run(&dev, "--as user:admin request cancel unwanted --reason r").await?;
    run(&dev, "entitlement edit finance-documents --max 7h").await?;
    assert!(!erin.get("/ui/approvals/request?id=unwanted").await?.body.contains("has been changed"));
    assert!(run(&dev, "request get alice-budget").await?.contains("CANCELLED"));
    assert_shows(&alice.get("/ui/approvals/request?id=alice-budget").await?, &["Cancelled", "must be requested again"]);
    assert!(!alice.get("/ui/").await?.body.contains("Waiting for approval"));

    run(&dev, "--as user:alice request create finance-documents --id short --for 10m --reason r").await?;
    run(&dev, "--as user:bob review approve short").await?;
    let renewal = run(&dev, "--as user:alice renew short --for 1h").await?;
    let renewal = renewal.split(' ').next().unwrap_or_default();
    assert_shows(&bob.get("/ui/approvals").await?, &[renewal]);
    run(&dev, "--as user:alice relinquish short").await?;
    assert_shows(&alice.get(&format!("/ui/approvals/request?id={renewal}")).await?, &["Can no longer be approved"]);
    assert!(!run(&dev, "--as user:bob request list --to-review").await?.contains(renewal));

    run(&dev, "relationship delete group:oncall#member@user:erin").await?;
    assert_shows(
        &erin.get("/ui/approvals/request?id=erin-billing").await?,
        &["Cannot be approved now", "no longer eligible"],
    );
    run(&dev, "relationship create group:oncall#member@user:erin").await?;
    run(&dev, "lock add user:erin --reason r").await?;
    assert_shows(&bob.get("/ui/approvals").await?, &["Cannot be approved now", "is locked or deactivated"]);
    run(&dev, "entitlement delete finance-documents").await?;
    assert!(
        !user(&dev, "admin").await?.get("/ui/approvals/request?id=unwanted").await?.body.contains("has been changed")
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_are_in_order_across_pages_and_dates_are_whole_days() -> anyhow::Result<()> {
    let dev = Dev::start(&SAMPLE).await?;
    let (erin, bob) = (user(&dev, "erin").await?, user(&dev, "bob").await?);
    // The order of these IDs is neither that of their age nor its reverse.
    let ids: Vec<String> = (0..30).map(|nth| format!("r{:02}", nth * 7 % 30)).collect();
    for id in &ids {
        run(&dev, &format!("--as user:erin request create finance-documents --id {id} --reason r")).await?;
    }
    let listed = async |browser: &Browser, path: &str| {
        let pages = browser.get(path).await?.body + &browser.get(&format!("{path}?page=25")).await?.body;
        let found = pages.split("/ui/approvals/request?id=r").skip(1).map(|rest| format!("r{}", &rest[..2]));
        anyhow::Ok(found.collect::<Vec<_>>())
    };
    assert_eq!(listed(&bob, "/ui/approvals").await?, ids);
    assert!(listed(&erin, "/ui/requests").await?.iter().eq(ids.iter().rev()));
    assert!(between(&bob.get("/ui/access").await?, r#"id="waiting""#, " waiting")?.contains(">32<"));

    let records = async |since: &str, until: &str| {
        let query = format!("since={}&until={}&zone=Pacific/Auckland", escape(since), escape(until));
        bob.get(&format!("/ui/audit/records.csv?{query}")).await
    };
    assert_shows(&records("yesterday", "today").await?, &["CreateGrant"]);
    assert_eq!(records("2020-01-01 09:00", "31.1.2020").await?.body.lines().count(), 1);
    records("2026-12-02", "2026-12-01").await?.assert_refused(400, "swap them");
    records("01/02/2026", "").await?.assert_refused(400, "ambiguous");
    assert_shows(&bob.get("/ui/audit?zone=Pacific/Auckland").await?, &["Since (Pacific/Auckland)"]);
    assert_shows(&bob.get("/ui/audit").await?, &["Since (UTC)"]);
    bob.get("/ui/audit?since=today&zone=Mars").await?.assert_refused(400, "not a time zone");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn signing_out_ends_the_session_on_every_node() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(3, &[]).await?;
    let root = cluster.client(1);
    let key =
        root.create_api_key(v1::CreateApiKeyRequest { subject: "user:ann".into(), ..Default::default() }).await?.key;
    for is_locked in [false, true] {
        let browser = Browser::with_key(&cluster, &key).await?;
        let later = Browser::with_key(&cluster, &key).await?;
        let copies =
            (1..=3).map(|id| browser.copy_to(&cluster.node(id).http_address)).collect::<Result<Vec<_>, _>>()?;
        assert_eq!(copies[2].get("/ui/").await?.status, 200);
        let system = root.for_tenant("system");
        if is_locked {
            system.create_lock(requests::lock("lock", "user:ann")).await?;
        }
        assert!(!browser.submit("/ui/sign-out", &[]).await?.body.contains("did not confirm"));
        if is_locked {
            system.delete_lock(requests::unlock("lock")).await?;
        }
        for copy in &copies {
            assert_eq!(copy.get("/ui/").await?.status, 303);
            assert_shows(&copy.get("/ui/sign-in").await?, &["it was signed out"]);
        }
        assert_eq!(later.get("/ui/").await?.status, 200);
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_url_has_the_prefix_of_the_proxy() -> anyhow::Result<()> {
    let dev = Dev::start_in(&[("PORTCULLIS_CONSOLE_URL", "http://localhost/by/setting/ui/")], &SAMPLE).await?;
    let admin = user(&dev, "admin").await?;
    let paths = "/ /ui/ /ui/sign-in /ui/tenants /ui/nothing /ui/approvals/review?id=quarterly-viewers /ui/access?q=user:frank \
                 /ui/explain/who?permission=view&resource=document:budget /ui/schema /ui/audit /ui/audit/export /ui/cluster";
    for (header, prefix) in [("X-Forwarded-Prefix: /by/header/", "/by/header"), ("Host: localhost", "/by/setting")] {
        // curl selects cookies by the `Host` header.
        let browser = Browser::new(format!("http://{}", dev.nodes[0].http), vec!["-H".to_owned(), header.to_owned()])?;
        let signed_in = browser.post("/ui/sign-in?next=/ui/schema", &[("subject", "user:admin")]).await?;
        assert!(signed_in.head.contains(&format!("location: {prefix}/ui/schema")), "{signed_in:?}");
        for path in paths.split(' ') {
            let page = browser.get(path).await?;
            let text = page.head + &page.body;
            assert!(text.contains(&format!("{prefix}/ui/")), "{path}: {text}");
            assert!(!text.contains("=\"/ui") && !text.contains("location: /ui"), "{path}: {text}");
        }
    }
    assert_shows(&admin.get("/ui/").await?, &["href=\"/ui/approvals\""]);
    assert_eq!(admin.send("/ui/", &["-H", "X-Forwarded-Prefix: //other.test"], None).await?.status, 400);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_name_the_fields_of_the_console() -> anyhow::Result<()> {
    let dev = Dev::start(&SAMPLE).await?;
    let erin = user(&dev, "erin").await?;
    let entitlement = "id=e role=viewer scope=folder:a who=user:a max_duration=2h max_total=1h";
    for (path, fields, says) in [
        ("request", "entitlement=finance-documents", "“Reason”"),
        ("request", "entitlement=production-admin reason=r", "“Ticket”"),
        ("access/entitlement", entitlement, "“Maximum with renewals”"),
        ("access/entitlement", "id=e role=viewer scope=folder:a who=nobody", "Eligible subjects</strong>"),
        ("access/unlock", "id=none", "or has ended."),
    ] {
        let fields: Vec<_> = fields.split(' ').filter_map(|field| field.split_once('=')).collect();
        let page = erin.post(&format!("/ui/{path}"), &fields).await?;
        let problem = between(&page, "role=\"alert\"", "</div>")?;
        assert!(problem.contains(says) && !problem.contains("--"), "{problem}");
    }
    Ok(())
}
