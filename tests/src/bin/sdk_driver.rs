//! Translates the shared scenarios of the clients into calls of the Rust client. `tests/interop/sdk/README.md` has the protocol.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::TryStreamExt;
use portcullis_client::{
    Certificate, Client, Credential, EmptyValue, Error, Filter, Kind, ObjectKey, Options, TrustBundle, non_empty, v1,
};
use serde_json::{Value, json};
use v1::change::Change;
use v1::relationship_update::Operation;

const LOAD_PAUSE: Duration = Duration::from_millis(10);

struct Request(Value);

fn main() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let mut client = None;
    for line in std::io::stdin().lines() {
        let request = Request(serde_json::from_str(&line?)?);
        let response = runtime.block_on(perform(&mut client, &request));
        println!("{}", response.map_or_else(|error| json!({ "error": describe(&error) }), |ok| json!({ "ok": ok })));
    }
    Ok(())
}

async fn perform(client: &mut Option<Client>, request: &Request) -> anyhow::Result<Value> {
    match request.text("op").as_str() {
        "connect" => *client = Some(connect(request)?),
        "object" => {
            let object_type: portcullis_model::TypeName = request.text("type").parse()?;
            return Ok(format!("{object_type}:{}", ObjectKey::escape(&request.text("id"))?).into());
        }
        "parse_object" => {
            let object: portcullis_model::Object = request.text("object").parse()?;
            return Ok(json!({ "type": object.object_type.as_str(), "id": object.key.unescape() }));
        }
        op => return call(client.as_ref().context("there is no client")?, op, request).await,
    }
    Ok(Value::Null)
}

fn connect(request: &Request) -> anyhow::Result<Client> {
    let file = |name: &str| request.0[name].as_str().map(std::fs::read_to_string).transpose();
    let mut options = Options::new(request.list("endpoints"));
    options.tenant = request.optional("tenant")?;
    options.timeout = request.duration("timeout_ms").unwrap_or(options.timeout);
    options.max_decision_age = request.duration("max_decision_age_ms").unwrap_or(options.max_decision_age);
    options.trust = file("ca_file")?.map(TrustBundle::Authorities);
    options.credential = request.0["api_key"].as_str().or(request.0["token"].as_str()).map(Credential::new);
    let certificate = file("certificate_file")?.zip(file("key_file")?);
    options.certificate = certificate.map(|(chain, private_key)| Certificate { chain, private_key });
    Ok(Client::new(options)?)
}

async fn call(client: &Client, op: &str, request: &Request) -> anyhow::Result<Value> {
    Ok(match op {
        "check" => {
            let message = v1::CheckRequest { item: Some(request.item()), ..Default::default() };
            let checked = match request.list("relationships") {
                none if none.is_empty() => client.check(message).await?,
                some => client.check_contextual(message.with_relationships(some)).await?,
            };
            json!({ "decision": decision(checked.decision()), "missing": checked.missing })
        }
        "is_allowed" => is_allowed(client, request).await?.into(),
        "check_batch" => {
            let items = request.0["items"].as_array().into_iter().flatten().map(|item| Request(item.clone()).item());
            let message = v1::BatchCheckRequest { items: items.collect(), ..Default::default() };
            let checked = match request.list("relationships") {
                none if none.is_empty() => client.batch_check(message),
                some => client.batch_check_contextual(message.with_relationships(some)),
            };
            let result = |one: &v1::BatchCheckResult| json!({ "decision": decision(one.decision()), "missing": one.missing, "reason": one.error_reason });
            checked.await?.results.iter().map(result).collect()
        }
        "lookup_resources" => lookup_resources(client, request).await?,
        "lookup_subjects" => lookup_subjects(client, request).await?,
        "read" => {
            let mut message = v1::ReadRelationshipsRequest { filter: Some(request.filter()?), ..Default::default() };
            let mut all = Vec::new();
            loop {
                let page = client.read_relationships(message.clone()).await?;
                all.extend(page.relationships);
                message.page_token = page.next_page_token;
                if message.page_token.is_empty() {
                    break all.into();
                }
            }
        }
        "read_schema" => client.read_schema(v1::ReadSchemaRequest::default()).await?.schema.into(),
        "watch" => watch(client, request).await?,
        "load" => load(client, request).await,
        _ => write(client, op, request).await?,
    })
}

async fn write(client: &Client, op: &str, request: &Request) -> anyhow::Result<Value> {
    let tenant = String::new();
    let options =
        Some(v1::WriteOptions { idempotency_key: request.optional("idempotency_key")?, ..Default::default() });
    Ok(match op {
        "grant" => {
            let [subject, role, scope] = ["subject", "role", "scope"].map(|name| request.text(name));
            let duration = request.duration("duration_ms").map(TryInto::try_into).transpose()?;
            let until = duration.map(v1::create_grant_request::Until::Duration);
            let message = v1::CreateGrantRequest { subject, role, scope, until, options, ..Default::default() };
            client.create_grant(message).await?.grant.unwrap_or_default().id.into()
        }
        "revoke" => client.revoke(&request.text("id")).await?.into(),
        "write" => {
            let mut updates = Vec::new();
            for (name, operation) in
                [("create", Operation::Create), ("touch", Operation::Touch), ("delete", Operation::Delete)]
            {
                let update = |relationship| v1::RelationshipUpdate { operation: operation.into(), relationship };
                updates.extend(request.list(name).into_iter().map(update));
            }
            let written =
                client.write_relationships(v1::WriteRelationshipsRequest { tenant, updates, options }).await?;
            let token = written.position.unwrap_or_default().token;
            json!({ "token": token, "created": written.created, "deleted": written.deleted })
        }
        "delete" => {
            let message =
                v1::DeleteRelationshipsRequest { filter: Some(request.filter()?), options, ..Default::default() };
            json!({ "deleted": client.delete_relationships(message).await?.deleted })
        }
        "replace_subjects" => {
            let (resource, relation, subjects) =
                (request.text("resource"), request.text("relation"), request.list("subjects"));
            let written = client
                .replace_subjects(v1::ReplaceSubjectsRequest { tenant, resource, relation, subjects, options })
                .await?;
            json!({ "created": written.created, "deleted": written.deleted })
        }
        "delete_object" => {
            let written = client
                .delete_object(v1::DeleteObjectRequest { tenant, object: request.text("object"), options })
                .await?;
            json!({ "deleted": written.deleted, "revoked": written.revoked })
        }
        "write_schema" => {
            client.write_schema(v1::WriteSchemaRequest { tenant, schema: request.text("schema"), options }).await?;
            Value::Null
        }
        "create_role" => {
            let (id, permissions) = (request.text("id"), request.list("permissions"));
            client.create_role(v1::CreateRoleRequest { id, permissions, options, ..Default::default() }).await?;
            Value::Null
        }
        "create_webhook" => {
            let (id, url) = (request.text("id"), request.text("url"));
            client.create_webhook(v1::CreateWebhookRequest { id, url, options, ..Default::default() }).await?;
            Value::Null
        }
        "rotate_webhook_secret" => {
            let message = v1::RotateWebhookSecretRequest { id: request.text("id"), options, ..Default::default() };
            client.rotate_webhook_secret(message).await?;
            Value::Null
        }
        _ => bail!("`{op}` is not an operation"),
    })
}

async fn is_allowed(client: &Client, request: &Request) -> Result<bool, Error> {
    let v1::CheckItem { subject, permission, resource, .. } = request.item();
    client.is_allowed_with(&subject, &permission, &resource, request.list("relationships")).await
}

async fn lookup_resources(client: &Client, request: &Request) -> anyhow::Result<Value> {
    let v1::CheckItem { subject, permission, context, .. } = request.item();
    let (resource_type, within, strict) =
        (request.text("resource_type"), request.optional("within")?, request.is_strict());
    let relationships = request.list("relationships");
    let message = v1::ListResourcesRequest {
        subject,
        permission,
        resource_type,
        context,
        within,
        strict,
        relationships,
        ..Default::default()
    };
    let found = client.list_resources(message).await?.map_ok(|part| part.resources).try_concat().await?;
    Ok(found.iter().map(|one| json!({ "resource": one.resource, "missing": one.missing })).collect())
}

async fn lookup_subjects(client: &Client, request: &Request) -> Result<Value, Error> {
    let v1::CheckItem { resource, permission, context, .. } = request.item();
    let (subject_type, strict) = (request.text("subject_type"), request.is_strict());
    let relationships = request.list("relationships");
    let message = v1::ListSubjectsRequest {
        resource,
        permission,
        subject_type,
        context,
        strict,
        relationships,
        ..Default::default()
    };
    let found = client.list_subjects(message).await?.map_ok(|part| part.subjects).try_concat().await?;
    let describe = |one: &v1::FoundSubject| {
        let excluded: Vec<&str> = one.excluded.iter().map(|excluded| excluded.subject.as_str()).collect();
        json!({ "subject": one.subject, "missing": one.missing, "excluded": excluded })
    };
    Ok(found.iter().map(describe).collect())
}

async fn watch(client: &Client, request: &Request) -> anyhow::Result<Value> {
    let describe = |change: v1::Change| match change.change {
        Some(Change::RelationshipTouched(relationship)) => format!("touch {relationship}"),
        Some(Change::RelationshipDeleted(relationship)) => format!("delete {relationship}"),
        Some(Change::Grant(grant)) => format!("grant {}", grant.id),
        _ => "other".to_owned(),
    };
    let mut watch = client.watch(v1::WatchRequest { since: request.optional("since")?, ..Default::default() });
    let mut commits = Vec::new();
    while (commits.len() as u64) < request.number("commits") {
        let commit = watch.message().await?;
        if !commit.is_checkpoint {
            let changes: Vec<String> = commit.changes.into_iter().map(describe).collect();
            commits.push(json!({ "token": commit.position.unwrap_or_default().token, "changes": changes }));
        }
    }
    Ok(commits.into())
}

async fn load(client: &Client, request: &Request) -> Value {
    let end = Instant::now() + request.duration("duration_ms").unwrap_or_default();
    let worker = || async {
        let mut results = Vec::new();
        let mut ticks = tokio::time::interval(LOAD_PAUSE);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while Instant::now() < end {
            ticks.tick().await;
            results.push(is_allowed(client, request).await.map_err(|error| error.to_string()));
        }
        results
    };
    let results = futures::future::join_all((0..request.number("workers")).map(|_| worker())).await.concat();
    let count = |allowed| results.iter().filter(|result| **result == Ok(allowed)).count();
    let errors: Vec<&String> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    json!({ "allowed": count(true), "denied": count(false), "errors": errors })
}

fn decision(decision: v1::Decision) -> &'static str {
    match decision {
        v1::Decision::Allow => "allow",
        v1::Decision::Deny => "deny",
        v1::Decision::Conditional => "conditional",
        v1::Decision::Unspecified => "error",
    }
}

fn describe(error: &anyhow::Error) -> Value {
    let of_call = error.downcast_ref::<Error>();
    let kind = match of_call.map(|error| (error, error.kind())) {
        None => "usage",
        Some((Error::TooOld { .. }, _)) => "too_old",
        Some((_, Kind::Invalid)) => "invalid",
        Some((_, Kind::NotFound)) => "not_found",
        Some((_, Kind::AlreadyExists)) => "already_exists",
        Some((_, Kind::Refused)) => "refused",
        Some((_, Kind::TooMuch)) => "resource_exhausted",
        Some((_, Kind::Unavailable)) => "unavailable",
        Some((_, Kind::Internal)) => "internal",
    };
    json!({ "kind": kind, "reason": of_call.map_or("", Error::reason), "message": error.to_string() })
}

impl Request {
    fn text(&self, name: &str) -> String {
        self.0[name].as_str().unwrap_or_default().to_owned()
    }

    fn optional(&self, name: &'static str) -> Result<String, EmptyValue> {
        self.0[name].as_str().map_or(Ok(String::new()), |value| non_empty(name, value))
    }

    fn list(&self, name: &str) -> Vec<String> {
        self.0[name].as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    fn number(&self, name: &str) -> u64 {
        self.0[name].as_u64().unwrap_or_default()
    }

    fn duration(&self, name: &str) -> Option<Duration> {
        self.0[name].as_u64().map(Duration::from_millis)
    }

    /// A Rust caller fills in the request itself, so the default of the other clients is applied here.
    fn is_strict(&self) -> bool {
        self.0["strict"] != false
    }

    fn item(&self) -> v1::CheckItem {
        let [subject, permission, resource] = ["subject", "permission", "resource"].map(|name| self.text(name));
        v1::CheckItem { subject, permission, resource, context: self.0.get("context").map_or_default(Value::to_string) }
    }

    fn filter(&self) -> anyhow::Result<v1::RelationshipFilter> {
        let mut filter = Filter::default();
        for (name, value) in self.0["filter"].as_object().into_iter().flatten() {
            let value = value.as_str().unwrap_or_default();
            filter = match name.as_str() {
                "resource_type" => filter.resource_type(value)?,
                "resource_id" => filter.resource_id(value)?,
                "relation" => filter.relation(value)?,
                "subject" => filter.subject(value)?,
                _ => bail!("`{name}` is not part of a filter"),
            };
        }
        Ok(filter.into())
    }
}
