//! A restriction says what it covers, and names the near miss when that is nothing.

use portcullis_client::v1;

use crate::callers::key_of;
use crate::secured::Secured;

async fn start() -> anyhow::Result<Secured> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "role create viewer --permission document#view
         grant user:eve viewer document:plan
         grant user:McCoy viewer document:plan
         grant user:Anne%2520Smith viewer x__permission:payroll
         grant group:eng#member viewer document:memo
         grant group:empty#member viewer document:memo
         relationship create group:eng#member@user:eve
         tenant create acme
         --tenant acme relationship create group:ops#member@user:zoe",
    )
    .await?;
    Ok(node)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restriction_says_what_it_covers_or_names_the_near_miss() -> anyhow::Result<()> {
    let node = start().await?;
    let key = key_of(node.cluster.client(1), "service:web").await?.key;
    let listed = node.cluster.client(1).list_api_keys(v1::ListApiKeysRequest::default()).await?.api_keys;
    let id = &listed.iter().find(|it| key.contains(&it.id)).expect("the key is listed").id;
    let lock_key = format!("--tenant system lock add api_key:{id}");
    // The command, whether it warns, and what it says. A lock on a key comes first, because later lines revoke keys.
    for (line, warns, says) in [
        (lock_key.as_str(), false, "covers all calls of the API key"),
        ("lock add api_key:unknown", true, "no valid API key has this id"),
        ("lock add user:eve", false, "1 grant to it, 1 relationship with it as the subject"),
        ("lock add group:eng#member", false, "1 grant to it, 1 direct member"),
        ("lock add document:plan", false, "2 grants on it"),
        ("deactivation add user:eve", false, "it covers `user:eve`"),
        ("lock add user:zoe --all-tenants", false, "it covers `user:zoe` in tenant `acme`"),
        ("lock add user:nobody --all-tenants", true, "nothing in any tenant names `user:nobody`"),
        ("lock add group:eng", true, "a lock on `group:eng#member`"),
        ("lock add group:empty#member", true, "nothing makes a subject a member"),
        ("lock add user:Eve", true, "did you mean `user:eve`"),
        ("lock add service:eve", true, "did you mean `user:eve`"),
        ("deactivation add user:mccoy", true, "did you mean `user:McCoy`"),
        ("deactivation add document:plan", true, "a lock on `document:plan`"),
        ("lock add user:zoe", true, "did you mean tenant `acme`"),
        ("lock add user:Anne%20Smith", true, "did you mean `user:Anne%2520Smith`"),
        ("lock add permission:payroll", true, "did you mean `x__permission:payroll`"),
        ("offboard user:EVE", true, "did you mean `user:eve`"),
    ] {
        let done = node.run(&node.root, &format!("{line} --reason test")).await?;
        assert!(done.status == Some(0) && done.stderr.contains(says), "{line}: {done:?}");
        assert_eq!(done.stderr.contains("warning"), warns, "{line}: {done:?}");
        assert!(!done.stdout.contains("covers"), "{line}: {done:?}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn coverage_shows_only_what_the_caller_may_read() -> anyhow::Result<()> {
    let node = start().await?;
    node.set_up("--tenant system role create responder --permission tenant#revoke").await?;
    let responder = node.holder("user:responder", "responder", "default").await?;
    let done = node.run(&responder, "lock add user:Eve --id one --reason test").await?;
    assert!(done.status == Some(0) && done.stdout == "one\n", "{done:?}");
    assert!(done.stderr.contains("cannot tell") && !done.stderr.contains("user:eve"), "{done:?}");

    let granter = node.holder("user:granter", "granter", "default").await?;
    let done = node.run(&granter, "lock add user:zoe --reason test").await?;
    assert!(done.stderr.contains("nothing in tenant `default`") && !done.stderr.contains("acme"), "{done:?}");

    let request =
        v1::GetCoverageRequest { target: "user:zoe".to_owned(), skip_other_tenants: true, ..Default::default() };
    let coverage = node.cluster.client(1).get_coverage(request).await?;
    assert!(coverage.covers_nothing && coverage.near_misses.is_empty(), "{coverage:?}");
    node.cluster.finish()
}
