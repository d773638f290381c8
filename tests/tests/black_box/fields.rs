//! Every request field of both APIs is honoured or refused: setting it changes the answer.
//!
//! `tests/fields.txt` and `tests/fields-authzed.txt` give a base request for each method, and a value for each field. A native
//! write is repeated under one idempotency key, so a field that reaches the state machine makes it a different request, and an
//! ignored field repeats the first outcome.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use portcullis_client::Client;
use portcullis_tests::Cluster;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::{Value, json};
use tonic_types::StatusExt;

use crate::callers::key_of;
use crate::methods::Method;

/// Response fields that differ between two equal requests.
const VOLATILE: [&str; 9] =
    ["nextPageToken", "position", "evaluation", "usage", "time", "head", "lastUsedAt", "eventId", "logTime"];
/// The tokens and cursors of `authzed.api.v1`, which hold the revision, are messages with this one field.
const TOKEN: &str = "token";
/// The value of a field that only the server sets. It is ignored on input, so that a resource can be read, edited and written.
const OUTPUT_ONLY: &str = "output-only";

/// Values by field path.
type Values = BTreeMap<String, Value>;

#[derive(Default)]
pub(crate) struct Table {
    /// Each method and request, and whether `user:ann` makes it.
    pub(crate) setup: Vec<(String, Value, bool)>,
    /// Values by path or by last name, for methods that give none.
    defaults: Values,
    /// The base request and the values of each method, in the order in which they run.
    pub(crate) methods: Vec<(String, Value, Values)>,
}

impl Table {
    pub(crate) fn read(file: &str, key_id: &str) -> anyhow::Result<Self> {
        let mut table = Self::default();
        let text = std::fs::read_to_string(tests().join(file))?.replace("KEY_ID", key_id);
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let [kind, name, value] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { bail!("malformed: {line}") };
            let (name, value) = (name.to_owned(), serde_json::from_str(value).with_context(|| line.to_owned())?);
            match (kind, table.methods.last_mut()) {
                ("setup" | "setup-by-ann", _) => table.setup.push((name, value, kind != "setup")),
                ("default", _) => drop(table.defaults.insert(name, value)),
                ("call", _) => table.methods.push((name, value, Values::new())),
                ("-", Some((_, _, values))) => drop(values.insert(name, value)),
                _ => bail!("malformed: {line}"),
            }
        }
        Ok(table)
    }

    /// Returns each field of a message with its value, if it has one. A message that has a value is not descended into.
    fn cases(&self, own: &Values, message: &MessageDescriptor, prefix: &str) -> Vec<(String, Option<Value>)> {
        let cases = message.fields().flat_map(|field| {
            let path = format!("{prefix}{}", field.name());
            let value = own.get(&path).or(self.defaults.get(&path)).or(self.defaults.get(field.name()));
            match field.kind() {
                Kind::Message(inner) if value.is_none() && inner.package_name() == message.package_name() => {
                    self.cases(own, &inner, &format!("{path}{}.", if field.is_list() { ".0" } else { "" }))
                }
                _ => vec![(path, value.cloned())],
            }
        });
        cases.collect()
    }
}

fn tests() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the request with one field set.
fn with(request: &Value, path: &str, value: Value) -> Value {
    let mut request = request.clone();
    *path.split('.').fold(&mut request, |at, step| if step == "0" { &mut at[0_usize] } else { &mut at[step] }) = value;
    request
}

/// Returns the request without the other members of a field's `oneof`.
fn without_rivals(request: &Value, message: &MessageDescriptor, name: &str) -> Value {
    let mut request = request.clone();
    let oneof = message.get_field_by_name(name).and_then(|field| field.containing_oneof());
    if let (Some(oneof), Some(fields)) = (oneof, request.as_object_mut()) {
        fields.retain(|name, _| oneof.fields().all(|rival| rival.name() != name));
    }
    request
}

/// Returns the first response without its volatile fields, or the error.
pub(crate) async fn answer(client: &Client, key: &str, method: &Method, request: &Value) -> anyhow::Result<Value> {
    let (input, output) = method.input.clone().zip(method.output.clone()).context("the method has no descriptors")?;
    let message =
        DynamicMessage::deserialize(input, request).with_context(|| format!("{}: {request}", method.name()))?;
    Ok(match method.call(client, key, "", Some(&message)).await? {
        Ok(bytes) => stable(serde_json::to_value(DynamicMessage::decode(output, &bytes[..])?)?),
        Err(status) => {
            let reason = status.get_details_error_info().map(|info| info.reason);
            json!({ "error": status.message(), "reason": reason })
        }
    })
}

pub(crate) fn stable(value: Value) -> Value {
    match value {
        Value::Object(fields) if fields.len() == 1 && fields.contains_key(TOKEN) => Value::Null,
        Value::Object(fields) => {
            let kept = fields.into_iter().filter(|(name, _)| !VOLATILE.contains(&name.as_str()));
            kept.map(|(name, value)| (name, stable(value))).collect()
        }
        Value::Array(items) => items.into_iter().map(stable).collect(),
        simple => simple,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_field_changes_the_answer() -> anyhow::Result<()> {
    check_fields("fields.txt", &Method::native()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_authzed_request_field_changes_the_answer() -> anyhow::Result<()> {
    check_fields("fields-authzed.txt", &Method::authzed()).await
}

async fn check_fields(file: &str, api: &[Method]) -> anyhow::Result<()> {
    let cluster = Cluster::start_authenticated(1, &["--webhook-allow", "127.0.0.0/8"]).await?;
    let client = cluster.client(1);
    let key = key_of(client, "user:root").await?.key;
    let methods: BTreeMap<String, Method> = Method::native()
        .into_iter()
        .chain(Method::authzed())
        .map(|method| (method.name().to_owned(), method))
        .collect();
    let method = |name: &String| methods.get(name).with_context(|| format!("there is no method {name}"));
    let of_ann = key_of(client, "user:ann").await?;
    let (key_of_ann, table) = (of_ann.key, Table::read(file, &of_ann.api_key.context("there is no key")?.id)?);
    for (name, request, is_by_ann) in &table.setup {
        let answer = answer(client, if *is_by_ann { &key_of_ann } else { &key }, method(name)?, request).await?;
        assert!(answer.get("error").is_none(), "{name} {request}: {answer}");
    }
    let is_listed = |name: &str| table.methods.iter().any(|(listed, ..)| listed == name);
    let has_fields = |method: &Method| method.input.as_ref().is_some_and(|input| input.fields().len() > 0);
    let unlisted = api.iter().filter(|method| has_fields(method) && !is_listed(method.name()));
    let mut faults: Vec<String> = unlisted.map(|method| format!("{} has no `call` line", method.name())).collect();
    for (name, base, own) in &table.methods {
        let (method, mut base) = (method(name)?, base.clone());
        let input = method.input.as_ref().context("the method has no descriptors")?;
        if input.get_field_by_name("options").is_some() && base.get("options").is_none() {
            base = with(&base, "options.idempotency_key", json!(name.replace('/', "-")));
        }
        let cases = table.cases(own, input, "");
        // The first call may differ from its repetitions, for example by showing a secret.
        answer(client, &key, method, &base).await?;
        for (path, value) in cases {
            let Some(value) = value else {
                faults.push(format!("{name}: `{path}` has no value"));
                continue;
            };
            let elsewhere = value.as_str().and_then(|text| text.strip_prefix("see "));
            if value == OUTPUT_ONLY || elsewhere.is_some_and(|file| tests().join("tests/black_box").join(file).exists())
            {
                continue;
            }
            let usual = answer(client, &key, method, &base).await?;
            let repeated = answer(client, &key, method, &base).await?;
            let changed =
                answer(client, &key, method, &with(&without_rivals(&base, input, &path), &path, value)).await?;
            if usual != repeated {
                faults.push(format!("{name}: the base request is answered with {usual}, then with {repeated}"));
                break;
            } else if changed == usual {
                faults.push(format!("{name}: `{path}` is ignored: {usual}"));
            }
        }
    }
    assert!(faults.is_empty(), "in tests/{file}:\n{}", faults.join("\n"));
    cluster.finish()
}
