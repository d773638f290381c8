//! The web console's handlers. `tests/interop/console` tests it in a browser.

pub(crate) mod browser;
mod exports;
mod jobs;
mod pages;
mod relationships;
mod truth;

use anyhow::Context;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::dev::Dev;
use portcullis_tests::{Cluster, requests, wait};

use crate::curl::Reply;
use crate::endpoint::Endpoint;
use crate::shell::run_in;
use browser::{Browser, escape};

const MARKUP: &str = "\"><script>alert(1)</script><!channel>&";
const ESCAPED: &str = "&quot;&gt;&lt;script&gt;alert(1)&lt;/script&gt;&lt;!channel&gt;&amp;";

#[track_caller]
pub(crate) fn assert_shows(page: &Reply, texts: &[&str]) {
    assert!(!page.body.contains("<script>"), "{page:?}");
    for text in texts {
        assert!(page.body.contains(text), "no `{text}` in {page:?}");
    }
}

/// Returns the text between the first `before` and the next `after`.
fn between<'a>(page: &'a Reply, before: &str, after: &str) -> anyhow::Result<&'a str> {
    let (_, rest) = page.body.split_once(before).with_context(|| format!("no `{before}` in {page:?}"))?;
    Ok(rest.split(after).next().unwrap_or_default())
}

/// Returns the value of the first hidden field with this name.
fn hidden(page: &Reply, name: &str) -> anyhow::Result<String> {
    between(page, &format!(r#"name="{name}" value=""#), "\"").map(str::to_owned)
}

/// Runs a command that must succeed.
async fn run(dev: &Dev, args: &str) -> anyhow::Result<String> {
    let args: Vec<&str> = args.split(' ').collect();
    Ok(run_in(&[("PORTCULLIS_ENDPOINT", &dev.nodes[0].client)], &args).await?.done())
}

async fn cli(dev: &Dev, args: &str) -> anyhow::Result<String> {
    let args: Vec<&str> = args.split(' ').collect();
    Ok(run_in(&[("PORTCULLIS_ENDPOINT", &dev.nodes[0].client)], &args).await?.stdout)
}

#[tokio::test(flavor = "multi_thread")]
async fn access_is_requested_approved_and_ended_and_markup_stays_text() -> anyhow::Result<()> {
    let dev = Dev::start(&["--nodes", "1", "--sample"]).await?;
    let http = &dev.nodes[0].http;
    assert!(std::fs::read_to_string(dev.folder().join("dev.out"))?.contains(&format!("Console: http://{http}/ui/")));
    let (erin, bob) = (Browser::acting_as(http, "user:erin").await?, Browser::acting_as(http, "user:bob").await?);
    assert_shows(
        &erin.get("/ui/").await?,
        &["document:budget", "environment:staging", "Waiting for approval", "Break glass"],
    );
    let (events, chat) = (Endpoint::open().await?, Endpoint::open().await?);
    cli(&dev, &format!("webhook create events --url {} --event request.created", events.url())).await?;
    cli(&dev, &format!("webhook create chat --format slack --url {}?t0ken --event request.created", chat.url()))
        .await?;
    let listed = cli(&dev, "webhook list").await?;
    assert!(listed.contains("slack.invalid/127.0.0.1") && !listed.contains("t0ken"), "{listed}");

    let request = [
        ("entitlement", "finance-documents"),
        ("duration", "2h"),
        ("reason", MARKUP),
        ("ticket", MARKUP),
        ("_key", "once"),
    ];
    for _ in 0..2 {
        assert_shows(&erin.submit("/ui/request", &request).await?, &["Your request was sent", ESCAPED]);
    }
    assert_eq!(cli(&dev, "--as user:erin request list --mine").await?.matches("folder:finance").count(), 1);
    let (event, message) =
        wait::until("both events", WAIT_TIMEOUT, async || Ok(events.taken().pop().zip(chat.taken().pop()))).await?;
    let id = event.event()?["data"]["request"]["id"].as_str().unwrap().to_owned();
    let page = format!("/ui/approvals/request?id={id}&tenant=default");
    assert_eq!(event.event()?["consoleurl"], format!("http://{http}{page}"));
    assert_eq!(message.event()?["text"], "Approval needed: user:erin as viewer on folder:finance for 2h");
    assert_eq!(message.header("content-type"), "application/json");
    assert!(message.body.contains("&lt;!channel&gt;&amp;") && message.body.matches('<').count() == 1, "{message:?}");
    assert!(message.body.contains(&format!("<http://{http}{}|", page.replace('&', "&amp;"))), "{message:?}");

    assert_shows(
        &bob.get("/ui/approvals").await?,
        &[ESCAPED, "document#view", "55 of 100", "I checked the migration", "quarterly-viewers"],
    );
    let shown = hidden(&bob.get(&page).await?, "shown")?;
    let approval =
        [("id", id.as_str()), ("shown", &shown), ("verdict", "approve"), ("duration", "20m"), ("reason", MARKUP)];
    erin.post("/ui/approvals/decide", &approval).await?.assert_refused(403, "cannot review");
    assert_shows(&bob.submit("/ui/approvals/decide", &approval).await?, &["for 20m"]);
    assert_eq!(erin.get(&page).await?.body.matches(ESCAPED).count(), 3);
    assert_shows(&bob.get(&page).await?, &["No use was recorded"]);
    assert!(cli(&dev, "check user:erin view folder:finance").await?.starts_with("ALLOW"));
    assert_shows(
        &bob.get(&format!("/ui/approvals/use?request={id}")).await?,
        &["Allowed checks", "recorded only allows"],
    );
    assert_shows(
        &erin.submit("/ui/grants/relinquish", &[("id", &id), ("reason", MARKUP)]).await?,
        &["In force on every node"],
    );
    assert!(cli(&dev, "check user:erin view folder:finance").await?.starts_with("DENY"));
    assert_shows(
        &bob.submit("/ui/approvals/decide", &[("id", "alice-budget"), ("verdict", "deny")]).await?,
        &["was denied"],
    );
    assert_shows(&erin.submit("/ui/requests/withdraw", &[("id", "erin-billing")]).await?, &["was withdrawn"]);

    let names = "id entitlement scope duration ticket reason verdict decision grant page subject next tenant grants offers reviews";
    for name in names.split(' ') {
        for path in ["/ui/", "/ui/request", "/ui/approvals", "/ui/approvals/review", "/ui/sign-in"] {
            assert_shows(&erin.get(&format!("{path}?{name}={}", escape(MARKUP))).await?, &["</html>"]);
        }
        assert_shows(
            &erin.post("/ui/request", &[(name, MARKUP), ("entitlement", "production-admin")]).await?,
            &["</html>"],
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn other_sites_reach_neither_the_picker_nor_a_form() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let admin = Browser::acting_as(&cluster.node(1).http_address, "user:admin").await?;
    for header in ["Host: other.test", "Origin: http://other.test", "Origin: null", "Sec-Fetch-Site: same-site"] {
        let picked = admin.send("/ui/sign-in", &["-H", header], Some(&[("subject", "user:eve")])).await?;
        assert!(picked.status == 403 && !picked.head.contains("set-cookie"), "{header}: {picked:?}");
    }
    assert_eq!(admin.send("/ui/sign-in", &["-H", "Host: other.test"], None).await?.status, 403);
    for target in ["/ui/request", "/ui/sign-out"] {
        admin.send(target, &[], Some(&[])).await?.assert_refused(403, "another session");
        admin.post(target, &[("_csrf", "guess")]).await?.assert_refused(403, "another session");
    }
    assert_eq!(admin.get("/ui/grants/relinquish?id=a").await?.status, 404);
    let home = admin.get("/ui/").await?;
    for header in ["default-src 'none'", "frame-ancestors 'none'", "x-frame-options: deny", "cache-control: no-store"] {
        assert!(home.status == 200 && home.head.contains(header), "{home:?}");
    }
    let elsewhere = admin.post("/ui/sign-in?next=//other.test", &[("subject", "user:eve")]).await?;
    assert!(
        elsewhere.head.contains("location: /ui/\r\n") && elsewhere.head.contains("httponly; samesite=lax"),
        "{elsewhere:?}"
    );
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_has_the_rights_of_its_key_and_ends_with_them() -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let (root, stranger) = (cluster.client(1), Browser::of_secured(&cluster)?);
    assert!(!stranger.get("/ui/sign-in").await?.body.contains("name=\"subject\""));
    stranger.post("/ui/sign-in", &[("subject", "user:root")]).await?.assert_refused(400, "API key");
    assert_eq!(stranger.send("/ui/", &["-H", "portcullis-as: user:root"], None).await?.status, 303);

    for (name, why) in
        [("revoked", "was revoked"), ("system", "a lock"), ("default", "a lock"), ("outdated", "not-before")]
    {
        let subject = format!("user:{name}");
        let created =
            root.create_api_key(v1::CreateApiKeyRequest { subject: subject.clone(), ..Default::default() }).await?;
        let user = Browser::with_key(&cluster, &created.key).await?;
        user.post("/ui/approvals/decide", &[("id", "a"), ("verdict", "approve")]).await?.assert_refused(403, "may not");
        user.get("/ui/approvals/reviews").await?.assert_refused(403, "may not");
        match name {
            "revoked" => {
                let id = created.api_key.unwrap_or_default().id;
                root.revoke_api_key(v1::RevokeApiKeyRequest { id, ..Default::default() }).await?;
            }
            "outdated" => {
                let time = Some(std::time::SystemTime::now().into());
                root.set_not_before(v1::SetNotBeforeRequest { subject, time, ..Default::default() }).await?;
            }
            tenant => drop(root.for_tenant(tenant).create_lock(requests::lock("lock", &subject)).await?),
        }
        let ended = user.get("/ui/").await?;
        assert!(
            ended.status == 303 && ended.head.contains("__host-portcullis-session-0=; path=/; max-age=0"),
            "{name}: {ended:?}"
        );
        assert_shows(&user.get("/ui/sign-in").await?, &["Your session has ended", why]);
    }
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_the_console_keeps_its_other_routes() -> anyhow::Result<()> {
    for (flags, status) in [(&[][..], 200), (&["--no-console"][..], 404)] {
        let cluster = Cluster::start_with(1, flags).await?;
        let node = cluster.node(1);
        let get = async |path: &str| crate::curl::send(&format!("http://{}{path}", node.http_address), &[], None).await;
        assert_eq!(get("/ui/sign-in").await?.status, status, "{flags:?}");
        for path in ["/status", "/metrics", "/.well-known/authzen-configuration"] {
            assert_eq!(get(path).await?.status, 200, "{path} with {flags:?}");
        }
        cluster.finish()?;
    }
    Ok(())
}
