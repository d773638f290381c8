//! Every consistency mode of every API is fresh, or the manual lists it.
//!
//! The methods and modes come from the APIs' descriptors, so a new one is asked too. An answer is stale if a distant follower repeats it
//! after a revocation has changed it, or if a node that is cut off gives it at all.

use std::collections::BTreeSet;
use std::time::SystemTime;

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use portcullis_client::{Client, Options, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::dev::{Dev, DevNode};
use portcullis_tests::{requests, schedule, wait};
use portcullis_wire::envoy::authorization_client::AuthorizationClient;
use prost_reflect::{FieldDescriptor, Kind};
use serde_json::{Value, json};

use crate::credentials::{Issuer, write};
use crate::curl::{post, send};
use crate::fields::{self, Table, stable};
use crate::gateways::{forwarded, rule};
use crate::methods::Method;
use crate::revocation::touch;
use crate::shell::run_in;

/// The relationships that are revoked.
const ACCESS: [&str; 2] = ["doc:a#reader@user:ann", "group:admins#member@user:ann"];
/// The mode of a request that names none.
const DEFAULT: &str = "the default";

struct Question {
    api: &'static str,
    mode: String,
    ask: Ask,
}

enum Ask {
    Grpc(&'static Method, Value),
    Json(String, Value),
    ForwardAuth(String),
    ExtAuthz(String),
}

/// The state in which Ann has her access.
struct Granted {
    token: String,
    time: String,
    store: String,
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_modes_that_the_manual_lists_can_allow_revoked_access() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let (folder, issuer) = (tempfile::tempdir()?, Issuer::new(1));
    let users = write(folder.path(), "users.toml", &issuer.trusted(folder.path())?)?;
    let environment = [("PORTCULLIS_GATEWAY_USERS_FILE", users.as_str())];
    let dev = Dev::start_in(&environment, &["--regions", "us-east,eu-west,ap-southeast"]).await?;
    let (near, far) = (&dev.nodes[0], &dev.nodes[2]);
    let store = set_up(near).await?;
    let bearer = format!("Bearer {}", issuer.token(3_600, &json!({"sub": "ann"})));

    let asked = questions(&grant(far, &store).await?, &bearer)?;
    let before = answers(far, &asked).await?;
    revoke(far, &store).await?;
    let just_after = answers(far, &asked).await?;
    let mut stale = BTreeSet::new();
    let mut changed = 0;
    let mut is_affected = false;
    for ((question, before), just_after) in asked.iter().zip(before).zip(just_after) {
        if question.mode == DEFAULT {
            ensure!(before.is_some(), "{question} has no answer");
            is_affected = question.answer(near).await? != before;
            changed += usize::from(is_affected);
        }
        if is_affected && just_after.is_some() && just_after == before {
            stale.insert((question.api, question.mode.clone(), question.to_string()));
        }
    }
    ensure!(changed >= 40, "the revocation changes the answers of only {changed} methods");

    let asked = questions(&grant(far, &store).await?, &bearer)?;
    run_in(&[("PORTCULLIS_ENDPOINT", near.client.as_str())], &["dev", "partition", "3"]).await?.done();
    revoke(near, &store).await?;
    for (question, answer) in asked.iter().zip(answers(far, &asked).await?) {
        if answer.is_some() {
            stale.insert((question.api, question.mode.clone(), question.to_string()));
        }
    }

    let listed = listed_in_manual()?;
    let unlisted: Vec<_> = stale.iter().filter(|(api, mode, _)| !listed.contains(&format!("{api} {mode}"))).collect();
    assert!(unlisted.is_empty(), "these may be stale: {unlisted:#?}");
    assert_eq!(stale.iter().map(|(api, mode, _)| format!("{api} {mode}")).collect::<BTreeSet<_>>(), listed);
    Ok(())
}

/// Returns each API and mode of the manual's table.
fn listed_in_manual() -> anyhow::Result<BTreeSet<String>> {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/start/consistency.md"))?;
    let (_, table) =
        page.split_once("| API | Modes that can allow revoked access |").context("the table is missing")?;
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    Ok(rows
        .flat_map(|row| {
            let mut names = row.split('`').skip(1).step_by(2);
            let api = names.next().unwrap_or_default();
            names.map(move |mode| format!("{api} {mode}"))
        })
        .collect())
}

fn client(node: &DevNode) -> anyhow::Result<Client> {
    Ok(Client::new(Options { timeout: WAIT_TIMEOUT, ..Options::new([&node.client]) })?)
}

/// Writes everything but the access, and returns the id of an OpenFGA store.
async fn set_up(node: &DevNode) -> anyhow::Result<String> {
    let client = client(node)?;
    let schema = "definition user {} definition group { relation member: user } \
                  definition doc { relation reader: user permission read = reader }";
    client.write_schema(v1::WriteSchemaRequest { schema: schema.to_owned(), ..<_>::default() }).await?;
    client.write_routes(rule("read", "doc:{id}")).await?;
    client.create_role(requests::role("secrets", ["k8s/core/secrets#get"])).await?;
    client.create_grant(requests::grant("g", "group:admins#member", "secrets", "k8s/namespace:prod/payments")).await?;
    let url = format!("http://{}/stores", node.http);
    let created = async || Ok(post(&url, &json!({"name": "docs"})).await?.json()["id"].as_str().map(str::to_owned));
    let store = wait::until("the cluster to have stores", WAIT_TIMEOUT, created).await?;
    let metadata = json!({"relations": {"reader": {"directly_related_user_types": [{"type": "user"}]}}});
    let types = json!([{"type": "user"}, {"type": "doc", "relations": {"reader": {"this": {}}}, "metadata": metadata}]);
    let model = json!({"schema_version": "1.1", "type_definitions": types});
    ensure!(post(&format!("{url}/{store}/authorization-models"), &model).await?.status == 201);
    Ok(store)
}

fn tuple_key() -> Value {
    json!({"user": "user:ann", "relation": "reader", "object": "doc:a"})
}

async fn write_tuple(node: &DevNode, store: &str, operation: &str) -> anyhow::Result<()> {
    let url = format!("http://{}/stores/{store}/write", node.http);
    post(&url, &json!({operation: {"tuple_keys": [tuple_key()]}})).await?.ok();
    Ok(())
}

/// Gives Ann her access, and waits until the node has applied a later write, so that it can read that state by its time.
async fn grant(node: &DevNode, store: &str) -> anyhow::Result<Granted> {
    let client = client(node)?;
    write_tuple(node, store, "writes").await?;
    let token = client.write_relationships(touch(&ACCESS)).await?.position.unwrap_or_default().token;
    let time = portcullis_model::Timestamp(SystemTime::UNIX_EPOCH.elapsed()?.as_millis().try_into()?);
    for _ in 0..2 {
        client.write_relationships(touch(&["group:others#member@user:zed"])).await?;
    }
    client.list_roles(v1::ListRolesRequest::default()).await?;
    Ok(Granted { token, time: portcullis_wire::wire_timestamp(time).to_string(), store: store.to_owned() })
}

async fn revoke(node: &DevNode, store: &str) -> anyhow::Result<()> {
    let mut deletion = touch(&ACCESS);
    for update in &mut deletion.updates {
        update.set_operation(v1::relationship_update::Operation::Delete);
    }
    let client = client(node)?;
    let native = async { Ok(client.write_relationships(deletion).await?) };
    futures::try_join!(native, write_tuple(node, store, "deletes")).map(drop)
}

/// Returns every question. Each method's default mode comes before its others.
fn questions(granted: &Granted, bearer: &str) -> anyhow::Result<Vec<Question>> {
    let mut all = Vec::new();
    for (api, methods, requests) in [
        ("portcullis.v1", Method::native(), base_requests("fields.txt")?),
        ("authzed.api.v1", Method::authzed(), base_requests("fields-authzed.txt")?),
        ("openfga.v1", Method::openfga(), openfga_requests(&granted.store)),
    ] {
        for method in &*methods.leak() {
            let field = method.input.as_ref().and_then(|input| input.get_field_by_name("consistency"));
            if field.is_none() && method.name() != "Authorization/WatchCheck" {
                continue;
            }
            let found = requests.iter().find(|(name, _)| name == method.name());
            let (_, request) = found.with_context(|| format!("{} has no request", method.name()))?;
            all.push(Question { api, mode: DEFAULT.to_owned(), ask: Ask::Grpc(method, request.clone()) });
            for (mode, value) in field.iter().flat_map(|field| modes(field, granted)) {
                let mut request = request.clone();
                request["consistency"] = value;
                all.push(Question { api, mode, ask: Ask::Grpc(method, request) });
            }
        }
    }
    // The JSON API has a route of its own for single checks.
    let of_check = |question: &Question| match &question.ask {
        Ask::Grpc(method, request) if method.name() == "Authorization/Check" => {
            let ask = Ask::Json("/portcullis.v1.Authorization/Check".to_owned(), request.clone());
            Some(Question { api: question.api, mode: question.mode.clone(), ask })
        }
        _ => None,
    };
    all.extend(all.iter().filter_map(of_check).collect::<Vec<_>>());
    let authzen = |path: &str, subject: Value, resource: Value| {
        Ask::Json(
            format!("/access/v1/{path}"),
            json!({"subject": subject, "action": {"name": "read"}, "resource": resource}),
        )
    };
    let (ann, doc) = (json!({"type": "user", "id": "ann"}), json!({"type": "doc", "id": "a"}));
    let review = crate::contextual::review("ann", &[], "get", "payments");
    let without_modes = [
        ("AuthZEN", authzen("evaluation", ann.clone(), doc.clone())),
        ("AuthZEN", authzen("evaluations", ann.clone(), doc.clone())),
        ("AuthZEN", authzen("search/subject", json!({"type": "user"}), doc.clone())),
        ("AuthZEN", authzen("search/resource", ann.clone(), json!({"type": "doc"}))),
        ("AuthZEN", Ask::Json("/access/v1/search/action".to_owned(), json!({"subject": ann, "resource": doc}))),
        ("Kubernetes", Ask::Json("/kubernetes/prod/authorize".to_owned(), review)),
        ("gateways", Ask::ForwardAuth(bearer.to_owned())),
        ("gateways", Ask::ExtAuthz(bearer.to_owned())),
    ];
    all.extend(without_modes.map(|(api, ask)| Question { api, mode: DEFAULT.to_owned(), ask }));
    Ok(all)
}

/// Returns a request for each method, about Ann if it is about a user.
fn base_requests(file: &str) -> anyhow::Result<Vec<(String, Value)>> {
    let about_ann = |request: Value| serde_json::from_str(&request.to_string().replace("user:bob", "user:ann"));
    Table::read(file, "")?.methods.into_iter().map(|(name, request, _)| Ok((name, about_ann(request)?))).collect()
}

fn openfga_requests(store: &str) -> Vec<(String, Value)> {
    let objects = json!({"type": "doc", "relation": "reader", "user": "user:ann"});
    let requests = [
        ("Check", json!({"tuple_key": tuple_key()})),
        ("BatchCheck", json!({"checks": [{"tuple_key": tuple_key(), "correlation_id": "a"}]})),
        ("Expand", json!({"tuple_key": {"relation": "reader", "object": "doc:a"}})),
        ("Read", json!({})),
        ("ListObjects", objects.clone()),
        ("StreamedListObjects", objects),
        (
            "ListUsers",
            json!({"object": {"type": "doc", "id": "a"}, "relation": "reader", "user_filters": [{"type": "user"}]}),
        ),
    ];
    let in_store = |(name, mut request): (&str, Value)| {
        request["store_id"] = store.into();
        (format!("OpenFGAService/{name}"), request)
    };
    requests.map(in_store).into()
}

/// Returns the name and a value of each mode. Tokens and times are those of the state with the access.
fn modes(consistency: &FieldDescriptor, granted: &Granted) -> Vec<(String, Value)> {
    let of_field = |field: FieldDescriptor| {
        let value = match field.kind() {
            Kind::Bool => json!(true),
            Kind::Message(message) if message.name() == "Timestamp" => json!(granted.time),
            Kind::Message(_) => json!({"token": granted.token}),
            _ => json!(granted.token),
        };
        (field.name().to_owned(), json!({field.name(): value}))
    };
    match consistency.kind() {
        Kind::Message(message) => message.fields().map(of_field).collect(),
        Kind::Enum(values) => values.values().map(|value| (value.name().to_owned(), json!(value.number()))).collect(),
        other => panic!("a consistency of the type {other:?} needs values here"),
    }
}

/// Asks all questions at once.
async fn answers(node: &DevNode, questions: &[Question]) -> anyhow::Result<Vec<Option<Value>>> {
    let client = client(node)?;
    try_join_all(questions.iter().map(|question| question.answer_by(node, &client))).await
}

impl Question {
    async fn answer(&self, node: &DevNode) -> anyhow::Result<Option<Value>> {
        self.answer_by(node, &client(node)?).await
    }

    /// Returns what a node says about its state, or `None` if it refuses to.
    async fn answer_by(&self, node: &DevNode, client: &Client) -> anyhow::Result<Option<Value>> {
        Ok(match &self.ask {
            Ask::Grpc(method, request) => {
                let answer = fields::answer(client, "", method, request).await?;
                let is_missing = answer["reason"].as_str().is_some_and(|reason| reason.ends_with("_NOT_FOUND"));
                let is_refusal = answer.get("error").is_some() || answer.get("errorReason").is_some();
                (is_missing || !is_refusal).then_some(answer)
            }
            Ask::Json(path, request) => {
                let reply = post(&format!("http://{}{path}", node.http), request).await?;
                (reply.status == 200).then(|| stable(reply.json()))
            }
            Ask::ForwardAuth(bearer) => {
                let authorization = format!("Authorization: {bearer}");
                let headers =
                    ["X-Original-Host: app", "X-Original-Method: GET", "X-Original-Uri: /docs/a", &authorization];
                let args: Vec<&str> = headers.into_iter().flat_map(|header| ["-H", header]).collect();
                let status = send(&format!("http://{}/forward-auth/nginx", node.http), &args, None).await?.status;
                (status < 500).then(|| json!(status))
            }
            Ask::ExtAuthz(bearer) => {
                let request = forwarded("/docs/a", &[("authorization", bearer)], &[]);
                let response = AuthorizationClient::new(client.channel()).check(request).await.ok();
                response.map(|response| json!(response.into_inner().status.unwrap_or_default().code))
            }
        })
    }
}

impl std::fmt::Display for Question {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match &self.ask {
            Ask::Grpc(method, _) => method.name(),
            Ask::Json(path, _) => path,
            Ask::ForwardAuth(_) => "forward-auth",
            Ask::ExtAuthz(_) => "ext_authz",
        })
    }
}
