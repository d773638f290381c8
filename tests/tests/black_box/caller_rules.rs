//! Rules for callers that hold on every route: suspension, what a response shows, reserved ids and `--as`.

use futures::channel::mpsc::unbounded;
use futures::future::join;
use portcullis_client::v1;
use portcullis_tests::requests;
use serde_json::json;
use v1::authorization_client::AuthorizationClient;

use crate::checks::{make_viewer, may_view, views};
use crate::credentials::{Issuer, write};
use crate::secured::Secured;

#[tokio::test(flavor = "multi_thread")]
async fn a_suspended_party_changes_nothing_of_others() -> anyhow::Result<()> {
    for (suspend, lift) in [
        ("lock add --reason test user:lena --id l", "lock remove l"),
        ("deactivation add --reason test user:lena", "deactivation remove user:lena"),
    ] {
        let node = Secured::start(&[]).await?;
        let (lena, olga) = (node.holder("user:lena", "reviewer", "default").await?, node.key("user:olga").await?);
        node.set_up(
            "role create operator --permission server#restart
             entitlement create one --role operator --scope server:db --who user:olga user:lena --max 1h --approve 1~of~user:lena
             entitlement create two --role operator --scope server:db --who user:olga --max 1h --approve 2~of~user:lena,user:leo
             grant user:lena operator server:web --id own",
        )
        .await?;
        for line in ["one --id approved", "two --id half", "two --id open"] {
            node.by(&olga, &format!("request create {line}")).await?;
        }
        for line in ["review approve approved", "review approve half", "request create one --id mine"] {
            node.by(&lena, line).await?;
        }
        let for_olga = json!({"id": "asked", "entitlement": "one", "beneficiary": "user:olga"});
        node.post(&lena, "portcullis.v1.AccessRequests/CreateAccessRequest", &for_olga).await?.ok();

        node.set_up(suspend).await?;
        let to_others = ["relinquish approved", "request withdraw asked", "review retract half"];
        for line in to_others {
            assert_eq!(node.run(&lena, line).await?.status, Some(2), "`{line}` after `{suspend}`");
        }
        let is_shown = node.run(&lena, "request get open").await?.status == Some(0);
        assert_eq!(is_shown, suspend.starts_with("lock"), "only a deactivation suspends reading");
        for line in ["relinquish own", "request withdraw mine"] {
            node.by(&lena, line).await?;
        }
        node.set_up(lift).await?;
        for line in to_others {
            node.by(&lena, line).await?;
        }
        node.cluster.finish()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_party_whose_token_group_is_locked_changes_nothing_of_others() -> anyhow::Result<()> {
    let (issuer, folder) = (Issuer::new(1), tempfile::tempdir()?);
    let callers = write(folder.path(), "callers.toml", &issuer.trusted(folder.path())?)?;
    let node = Secured::start(&["--callers-file", &callers]).await?;
    let ann = issuer.token(3_600, &json!({"sub": "ann", "groups": ["eng"]}));
    node.set_up(
        "role create operator --permission server#restart
         entitlement create free --role operator --scope server:db --who user:ann user:bob --max 1h
         entitlement create slow --role operator --scope server:db --who user:ann user:bob --max 1h --approve 1~of~user:lena",
    )
    .await?;
    for line in [
        "free --id held --beneficiary user:bob",
        "slow --id asked --beneficiary user:bob",
        "free --id own",
        "slow --id mine",
    ] {
        node.by(&ann, &format!("request create {line}")).await?;
    }

    node.set_up("lock add --reason test group:eng#member --id l").await?;
    let to_others = ["relinquish held", "request withdraw asked", "request create free --beneficiary user:bob"];
    for line in to_others {
        assert_eq!(node.run(&ann, line).await?.status, Some(2), "`{line}`");
    }
    for line in ["relinquish own", "request withdraw mine"] {
        node.by(&ann, line).await?;
    }
    node.set_up("lock remove l").await?;
    for line in to_others {
        node.by(&ann, line).await?;
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_allow_is_withheld_from_a_caller_that_was_deactivated_while_it_waited() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let root = node.cluster.client(1);
    make_viewer(root).await?;
    root.create_grant(may_view("ann", "plan")).await?;
    let web = node.client(&node.holder("service:web", "reader", "default").await?)?;
    let now = web.list_roles(v1::ListRolesRequest::default()).await?.position.unwrap_or_default();
    let later = portcullis_model::ConsistencyToken {
        revision: portcullis_model::Revision(now.revision + 20),
        ..now.token.parse()?
    };
    let consistency = Some(v1::Consistency { mode: Some(v1::consistency::Mode::AtLeastAsFresh(later.to_string())) });
    let deactivate = async {
        // Calls share a connection, so the waiting check has been authorized when this later one returns.
        web.check(views("ann", "plan")).await?;
        root.deactivate_subject(v1::DeactivateSubjectRequest { subject: "service:web".to_owned(), ..<_>::default() })
            .await?;
        for nth in 0..20 {
            root.create_grant(may_view("bob", &format!("d{nth}"))).await?;
        }
        anyhow::Ok(())
    };
    let (checked, done) = join(web.check(v1::CheckRequest { consistency, ..views("ann", "plan") }), deactivate).await;
    done?;
    assert_eq!(checked.unwrap_err().reason(), "PERMISSION_DENIED");
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_granter_over_system_cannot_lock_out_an_administrator() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let sam = node.holder("user:sam", "granter", "system").await?;
    let ada = node.holder("user:ada", "admin", "system").await?;
    node.set_up(
        "--tenant system relationship create group:ops#member@user:ada group:staff#member@group:admins#member
         --tenant system relationship create group:admins#member@user:adam group:interns#member@user:ian
         --tenant system grant group:admins#member admin tenant:system",
    )
    .await?;
    let list = json!({"tenant": "system", "filter": {"scope": "user:ada"}});
    let secrets = node.post(&node.root, "portcullis.v1.Grants/ListGrants", &list);
    let secret = secrets.await?.ok()["grants"][0]["subject"].as_str().unwrap_or_default().to_owned();
    for target in ["user:ada", "user:adam", &secret, "group:ops#member", "group:admins#member", "group:staff#member"] {
        node.run(&sam, &format!("--tenant system lock add --reason test {target}"))
            .await?
            .assert_refused(&["may not `administer`"]);
    }
    node.run(&sam, "--tenant system deactivation add --reason test user:ada")
        .await?
        .assert_refused(&["may not `administer`"]);
    for line in [
        "lock add --reason test user:ian",
        "lock add --reason test group:interns#member",
        "deactivation add --reason test user:ian",
    ] {
        node.by(&sam, &format!("--tenant system {line}")).await?;
    }
    node.by(&ada, "--tenant system lock add --reason test user:adam").await?;
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_on_an_object_suspends_no_caller() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let gina = node.holder("user:gina", "granter", "default").await?;
    for target in ["document:plan", "portcullis:caller", "document:other"] {
        node.by(&gina, &format!("lock add --reason test {target}")).await?;
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_locked_tenant_is_neither_deleted_nor_imported_into() -> anyhow::Result<()> {
    let (node, folder) = (Secured::start(&[]).await?, tempfile::tempdir()?);
    let file = folder.path().join("export").display().to_string();
    node.set_up(&format!(
        "tenant create acme\ntenant export default {file}\n--tenant system lock add --reason test tenant:acme --id l"
    ))
    .await?;
    let lines = [&format!("tenant import {file} --name acme"), "tenant quota acme --grants 1", "tenant delete acme"];
    for line in lines {
        node.run(&node.root, line).await?.assert_refused(&["a lock in tenant `system`"]);
    }
    node.set_up(&format!("--tenant system lock remove l\n{}", lines.join("\n"))).await?;
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_with_limited_uses_cannot_be_passed_on() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    let gina = node.holder("user:gina", "granter", "default").await?;
    node.set_up(
        "role create operator --permission server#restart
         entitlement create once --role operator --scope server:db --who user:gina --max 1h --max-uses 1
         entitlement create freely --role operator --scope server:web --who user:gina --max 1h",
    )
    .await?;
    for line in [
        "request create once --for 1h",
        "request create freely --for 1h",
        "grant user:gina operator server:web --for 9m",
    ] {
        node.by(&gina, line).await?;
    }
    node.run(&gina, "grant user:gina operator server:db --for 9m").await?.assert_refused(&["cannot grant role"]);
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_needs_read() -> anyhow::Result<()> {
    let (node, folder) = (Secured::start(&[]).await?, tempfile::tempdir()?);
    let schema = write(folder.path(), "a.zed", "definition user {}\ndefinition doc {\n relation reader: user\n}")?;
    node.set_up(&format!("schema write {schema}\n--tenant system role create asker --permission tenant#check")).await?;
    let asker = node.holder("service:web", "asker", "default").await?;
    let subject = json!({"object": {"objectType": "user", "objectId": "eve"}});
    let item = json!({"resource": {"objectType": "doc", "objectId": "a"}, "permission": "reader", "subject": subject});
    for (path, mut body) in
        [("v1/permissions/check", item.clone()), ("v1/permissions/checkbulk", json!({"items": [item]}))]
    {
        node.post(&asker, path, &body).await?.ok();
        body["withTracing"] = true.into();
        node.post(&asker, path, &body).await?.assert_refused(403, "may not `read`");
        assert!(node.post(&node.root, path, &body).await?.body.contains("definition doc"));
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_response_to_a_write_shows_no_record_to_a_caller_without_read() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up(
        "--tenant system role create blind --permission tenant#define tenant#escalate tenant#revoke tenant#grant",
    )
    .await?;
    let blind = node.holder("user:blind", "blind", "default").await?;
    for (id, key, is_shown) in [("a", &blind, false), ("b", &node.root, true)] {
        node.set_up(&format!(
            "role create {id} --permission hidden#view
             entitlement create {id} --role {id} --scope hidden:x --who user:hidden --max 1h --approve 1~of~user:lena
             --as user:hidden request create {id} --id r{id}
             grant user:hidden {id} hidden:x --id {id}
             access-review create {id} --all --reviewer user:hidden --due 1h --reason hidden
             deactivation add user:gone-{id} --reason hidden
             external add user:guest-{id} --sponsor user:hidden --until 2090-01-01T00:00:00Z"
        ))
        .await?;
        let entitlement = json!({"entitlement": {"id": id, "maxUses": 2}, "updateMask": "maxUses"});
        for (method, body) in [
            ("AccessRequests/CancelAccessRequest", json!({"id": format!("r{id}")})),
            ("Entitlements/EditEntitlement", entitlement),
            ("Roles/EditRole", json!({"id": id, "addPermissions": ["doc#view"]})),
            ("Roles/EditRole", json!({"id": id, "permissions": ["doc#view"], "updateMask": "permissions,inherits"})),
            ("AccessReviews/CancelAccessReview", json!({"id": id})),
            ("Grants/RelinquishGrant", json!({"id": id})),
            ("Offboarding/DeactivateSubject", json!({"subject": format!("user:gone-{id}")})),
            (
                "ExternalSubjects/UpdateExternalSubject",
                json!({"subject": format!("user:guest-{id}"), "until": "2089-01-01T00:00:00Z"}),
            ),
        ] {
            let response = node.post(key, &format!("portcullis.v1.{method}"), &body).await?.ok().to_string();
            assert_eq!(response.contains("hidden"), is_shown, "{method}: {response}");
        }
    }
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_takes_neither_the_id_nor_the_place_of_a_key() -> anyhow::Result<()> {
    let node = Secured::start(&[]).await?;
    node.set_up("--tenant system entitlement create look --role reader --scope tenant:default --who user:eve api_key:* --max 1h")
        .await?;
    let eve = node.key("user:eve").await?;
    let ask = async |method: &str, field: &str, value: &str| {
        let body = json!({"tenant": "system", "entitlement": "look", field: value});
        node.post(&eve, &format!("portcullis.v1.AccessRequests/{method}"), &body).await
    };
    for method in ["CreateAccessRequest", "CreateAccessRequestWithKeepAlive"] {
        ask(method, "id", "api_key.abc.2").await?.assert_refused(400, "reserved for API keys");
        ask(method, "id", &format!("api_keys-{}", method.len())).await?.ok();
    }
    ask("CreateAccessRequest", "beneficiary", "api_key:abc.def").await?.assert_refused(400, "key create");
    node.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn acting_for_another_needs_a_right_only_over_the_tenant_concerned() -> anyhow::Result<()> {
    let (node, folder) = (Secured::start(&[]).await?, tempfile::tempdir()?);
    let rows = write(folder.path(), "rows.txt", "group:eng#member@user:bob\n")?;
    node.set_up(
        "--tenant system grant service:loader admin tenant:default
         --tenant system grant service:loader admin tenant:system --id wide
         --tenant system grant user:bob reader tenant:default --id bob",
    )
    .await?;
    let owner = node.holder("user:owner", "admin", "default").await?;
    let reader = node.holder("user:reader", "reader", "default").await?;
    for line in [
        &format!("relationship import {rows}"),
        &format!("relationship import {rows} --on-conflict touch"),
        "whoami",
        "audit tail",
        "audit refused",
        "--tenant system grants list --scope tenant:default",
        "--tenant system grants get bob",
        "--tenant system revoke bob",
    ] {
        let line = format!("--as service:loader {line}");
        node.run(&reader, &line).await?.assert_refused(&["may not `impersonate`"]);
        node.by(&owner, &line).await?;
    }
    for line in [&format!("relationship import {rows}"), "grants list", "grants get wide", "revoke wide", "audit tail"]
    {
        let line = format!("--as service:loader --tenant system {line}");
        node.run(&owner, &line).await?.assert_refused(&["may not `impersonate`"]);
    }

    make_viewer(node.cluster.client(1)).await?;
    for (key, is_answered) in [(&owner, true), (&reader, false)] {
        let (checks, queued) = unbounded();
        let item = requests::question("user:ann", "view", "document:plan").item;
        checks.unbounded_send(v1::StreamCheckRequest { item, ..<_>::default() })?;
        let mut request = tonic::Request::new(queued);
        request.metadata_mut().insert("authorization", format!("Bearer {key}").parse()?);
        request.metadata_mut().insert("portcullis-as", "service:loader".parse()?);
        let mut responses =
            AuthorizationClient::new(node.cluster.client(1).channel()).stream_check(request).await?.into_inner();
        assert_eq!(responses.message().await.is_ok(), is_answered);
    }
    node.cluster.finish()
}
