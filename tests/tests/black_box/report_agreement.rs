//! Reports, lists and the states of grants agree with checks, now and in the past.

use portcullis_client::v1;
use serde_json::Value;

use crate::secured::Secured;

const SCHEMA: &str = "
    caveat on_site(open bool) { open }
    definition user {}
    definition group {
        relation member: user | user with on_site | group#member
        relation banned: user
        permission active = member - banned
    }
    definition folder {
        relation parent: folder
        relation viewer: user | group#member
        permission view = viewer + parent->view
    }";

/// Starts a node with [`SCHEMA`] and the role `viewer`.
async fn start() -> anyhow::Result<Secured> {
    let (node, folder) = (Secured::start(&[]).await?, tempfile::tempdir()?);
    let file = folder.path().join("schema.zed");
    std::fs::write(&file, SCHEMA)?;
    node.set_up(&format!("schema write {}\nrole create viewer --permission folder#view", file.display())).await?;
    Ok(node)
}

/// Nests `folder:f01` to `folder:f60` below `folder:f00`.
async fn nest(node: &Secured) -> anyhow::Result<()> {
    let chain: Vec<String> = (0..60).map(|n| format!("folder:f{:02}#parent@folder:f{n:02}", n + 1)).collect();
    node.set_up(&format!("relationship create {}", chain.join(" "))).await
}

async fn revision(node: &Secured) -> anyhow::Result<String> {
    let roles = node.cluster.client(1).list_roles(v1::ListRolesRequest::default()).await?;
    Ok(roles.position.unwrap_or_default().revision.to_string())
}

/// Returns the first and the last column of a list.
async fn ends(node: &Secured, line: &str) -> anyhow::Result<Vec<String>> {
    let csv = node.by(&node.root, &format!("{line} -o csv")).await?;
    let ends = |row: &str| format!("{} {}", row.split(',').next().unwrap_or(""), row.rsplit(',').next().unwrap_or(""));
    Ok(csv.lines().skip(1).map(ends).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_is_suspended_only_if_locks_deny_all_of_its_access() -> anyhow::Result<()> {
    let node = start().await?;
    nest(&node).await?;
    node.set_up(
        "relationship create group:eng#member@user:eve group:ops#member@user:sam[on_site]
         grant group:eng#member viewer folder:a --id eng
         grant user:ann viewer folder:f60 --id deep
         grant user:sam viewer folder:a --id sam
         lock add folder:f00 --reason r",
    )
    .await?;
    let before = format!("report standing --at {}", revision(&node).await?);
    node.by(&node.root, "check user:eve view folder:a").await?;
    node.set_up("lock add group:eng --reason r\nlock add group:ops#member --reason r").await?;
    assert_eq!(ends(&node, &before).await?, ["deep UNKNOWN", "eng ACTIVE", "sam ACTIVE"]);
    assert_eq!(ends(&node, "report standing").await?, ["deep UNKNOWN", "eng SUSPENDED", "sam UNKNOWN"]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_check_refuses_ends_a_lookup_and_marks_a_row_of_a_report() -> anyhow::Result<()> {
    let node = start().await?;
    nest(&node).await?;
    node.set_up("relationship create folder:f00#viewer@user:ann folder:f60#viewer@user:bob folder:z#viewer@user:ann")
        .await?;
    node.by(&node.root, "check user:ann view folder:f50").await?;
    node.run(&node.root, "check user:ann view folder:f51").await?.assert_refused(&["maximum depth"]);
    let listed = node.run(&node.root, "lookup resources user:ann view folder").await?;
    assert!(listed.stdout.ends_with("folder:f50\n") && listed.stderr.contains("`folder:f51`"), "{listed:?}");
    for (line, rows) in [
        ("report access --subject user:ann", ["folder:f51 (the check fails: DEPTH_EXCEEDED),view", "folder:z,view"]),
        (
            "report access --subject user:ann --held-back",
            ["folder:f51,view,UNKNOWN (the check fails", "folder:z,view,ALLOWED"],
        ),
        ("report access --resource folder:f60", ["user:ann (the check fails: DEPTH_EXCEEDED),view", "user:bob,view"]),
        ("who --could view folder:f60", ["user:ann (the check fails: DEPTH_EXCEEDED)", "user:bob,"]),
    ] {
        let found = node.by(&node.root, &format!("{line} -o csv")).await?;
        assert!(rows.iter().all(|row| found.contains(row)), "{line}: {found}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn orphans_count_members_as_checks_do_and_reviewers_as_approvals_do() -> anyhow::Result<()> {
    let node = start().await?;
    for name in ["user:lena", "user:leo", "user:sam"] {
        node.holder(name, "reviewer", "default").await?;
    }
    let create = "--role viewer --scope folder:a --strict";
    node.set_up(&format!(
        "relationship create folder:a#viewer@user:olga group:leads#member@user:lena group:leads#member@user:leo
         relationship create group:out#member@user:eve group:out#banned@user:eve group:ops#member@user:sam[on_site]
         grant group:out#active viewer folder:a --id banned
         grant group:leads#active viewer folder:a --id computed
         grant group:ops#member viewer folder:a --id conditional
         entitlement create caveat {create} --who user:olga --approve 1~of~group:ops#member
         entitlement create own {create} --who group:leads#member --approve 2~of~group:leads#member
         entitlement create pair {create} --who user:olga --approve 2~of~group:leads#member
         entitlement create right {create} --who user:olga --approve 1~of~user:eve
         entitlement create twice {create} --who user:olga --approve 1~of~user:lena --approve 1~of~user:lena"
    ))
    .await?;
    let before = format!("report orphans --at {}", revision(&node).await?);
    node.set_up("deactivation add user:leo --reason left").await?;
    let few = |id: &str, step: u32| format!("entitlement,{id},too few approvers at step {step}\n");
    let always =
        ["kind,id,problem\ngrant,banned,group:out#active has no members\n", &few("caveat", 1), &few("own", 1)].concat();
    assert_eq!(node.by(&node.root, &format!("{before} -o csv")).await?, always.clone() + &few("twice", 2));
    let right = "entitlement,right,\"too few approvers at step 1 have the right `review`, unless the groups in their tokens give it\"\n";
    assert_eq!(
        node.by(&node.root, "report orphans -o csv").await?,
        [&always, &few("pair", 1), right, &few("twice", 2)].concat()
    );
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn past_access_names_every_grant_and_no_later_renewal() -> anyhow::Result<()> {
    let node = start().await?;
    let (lena, olga) = (node.holder("user:lena", "reviewer", "default").await?, node.key("user:olga").await?);
    let create =
        "--role viewer --scope folder:a --who user:olga --max 1h --max-total 4h --approve 1~of~user:lena --strict";
    node.set_up(&format!(
        "relationship create folder:a#viewer@user:olga
         grant user:olga viewer folder:a --id always
         entitlement create asked {create}
         entitlement create glass {create} --emergency"
    ))
    .await?;
    node.by(&olga, "request create glass --id night --reason r").await?;
    node.by(&olga, "request create asked --id day --for 10m --reason r").await?;
    node.by(&lena, "review approve day").await?;
    let then = revision(&node).await?;
    let renew = v1::RenewGrantRequest { id: "day".to_owned(), ..v1::RenewGrantRequest::default() };
    let renewal = node.client(&olga)?.renew_grant(renew).await?.request.unwrap_or_default().id;
    node.by(&lena, &format!("review approve {renewal}")).await?;
    for (at, expected) in [(&*format!("--at {then}"), vec!["day", "night"]), ("", vec!["day", &renewal, "night"])] {
        let found = node.by(&node.root, &format!("who --could view folder:a --approvers -o json {at}")).await?;
        let found: Value = serde_json::from_str(&found)?;
        let grants = found["grants"].as_array().cloned().unwrap_or_default();
        let requests = grants.iter().filter_map(|source| source["requests"].as_array()).flatten();
        assert_eq!(requests.filter_map(|request| request["id"].as_str()).collect::<Vec<_>>(), expected);
        assert_eq!(grants.len(), 3, "{found}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_name_the_groups_that_tokens_may_add_members_to() -> anyhow::Result<()> {
    let (issuer, folder) = (crate::credentials::Issuer::new(1), tempfile::tempdir()?);
    let callers = crate::credentials::write(folder.path(), "callers.toml", &issuer.trusted(folder.path())?)?;
    let node = Secured::start(&["--callers-file", &callers]).await?;
    node.set_up("--tenant system grant group:eng#member reader tenant:default").await?;
    for (line, says) in [
        ("who --could read tenant:default", "group:eng#member (missing: token_groups)"),
        ("report access --resource tenant:default", "group:eng#member (missing: token_groups)"),
        ("report access --subject user:ann", "* (missing: token_groups)"),
        ("report access --subject user:ann --held-back", "(missing: token_groups)"),
        ("report orphans", "has no members, apart from those that the groups in tokens may add"),
    ] {
        let found = node.by(&node.root, &format!("--tenant system {line}")).await?;
        assert!(found.contains(says), "{line}: {found}");
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_past_read_of_a_review_outlives_its_tenant() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    for tenant in ["a", "b", "c"] {
        node.set_up(&format!("tenant create {tenant}\n--tenant {tenant} role create viewer --permission doc#view"))
            .await?;
        let client = node.cluster.client(1).for_tenant(tenant);
        let grant =
            |n| client.create_grant(portcullis_tests::requests::grant("", &format!("user:u{n}"), "viewer", "doc:a"));
        futures::future::try_join_all((0..200).map(grant)).await?;
        let review = v1::CreateAccessReviewRequest {
            id: "q3".to_owned(),
            all: true,
            reviewers: vec!["user:lea".to_owned()],
            until: Some(v1::create_access_review_request::Until::Duration(portcullis_wire::Duration {
                seconds: 3_600,
                nanos: 0,
            })),
            ..<_>::default()
        };
        let token = client.create_access_review(review).await?.position.unwrap_or_default().token;
        let consistency = Some(v1::Consistency { mode: Some(v1::consistency::Mode::AtExact(token)) });
        let read = v1::GetAccessReviewRequest { id: "q3".to_owned(), consistency, ..<_>::default() };
        assert_eq!(client.get_access_review(read.clone()).await?.grants.len(), 200);
        let read_until_refused = async |_| loop {
            if let Err(error) = client.get_access_review(read.clone()).await {
                break error;
            }
        };
        let (errors, deleted) = tokio::join!(futures::future::join_all((0..4).map(read_until_refused)), async {
            node.cluster
                .client(1)
                .delete_tenant(v1::DeleteTenantRequest { id: tenant.to_owned(), ..<_>::default() })
                .await
        });
        deleted?;
        assert!(errors.iter().all(|error| error.reason().ends_with("NOT_FOUND")), "{errors:?}");
    }
    // This fails if the node has logged a panic.
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn eligibility_in_the_past_follows_the_groups_of_that_time() -> anyhow::Result<()> {
    let node = start().await?;
    node.set_up(
        "relationship create group:eng#member@user:eve
         entitlement create a --role viewer --scope folder:a --who group:eng#member --max 1h
         entitlement create b --role viewer --scope folder:a --who group:ops#member --max 1h",
    )
    .await?;
    let client = node.cluster.client(1);
    let then = client.list_roles(v1::ListRolesRequest::default()).await?.position.unwrap_or_default().token;
    node.set_up("relationship delete group:eng#member@user:eve\nrelationship create group:ops#member@user:eve").await?;
    for (mode, expected) in [(Some(v1::consistency::Mode::AtExact(then)), "a"), (None, "b")] {
        let consistency = Some(v1::Consistency { mode });
        let list = v1::ListEntitlementsRequest { who: "user:eve".to_owned(), consistency, ..<_>::default() };
        let listed = client.list_entitlements(list).await?.entitlements;
        assert_eq!(listed.iter().map(|one| one.id.as_str()).collect::<Vec<_>>(), [expected]);
    }
    node.cluster.finish()
}
