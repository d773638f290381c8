//! The interface of the binary only grows: RPCs, messages, commands, flags, settings, routes, metrics and error reasons.
//!
//! The interface is read from the running binary as a set of one-line facts. Every fact of a release must still be among them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, bail, ensure};
use portcullis_tests::wait;
use prost::Message;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};
use serde_json::{Value, json};
use tonic::transport::Endpoint;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use super::server::{Server, TIMEOUT};
use crate::shell::run_in;

type Facts = BTreeSet<String>;

/// The headings of a help text that list no commands.
const OTHER_HEADINGS: [&str; 4] = ["Arguments:", "Options:", "Global options:", "Examples:"];

/// Names a file to which the facts of the binary under test are written, to record a release.
const RECORD_TO: &str = "PORTCULLIS_RECORD_INTERFACE";
/// Labels whose values are data.
const FREE_LABELS: [&str; 5] = ["group", "le", "quantile", "tenant", "version"];

#[tokio::test(flavor = "multi_thread")]
async fn the_released_interface_has_only_grown() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let mut server = Server::initialised(folder.path()).await?;
    let mut facts = Facts::new();
    commands(&mut facts).await?;
    settings(folder.path(), &mut facts).await?;
    descriptors(&server.endpoint, &mut facts).await?;
    http(&mut server, &mut facts).await?;
    if let Some(path) = std::env::var_os(RECORD_TO) {
        std::fs::write(path, facts.iter().flat_map(|fact| [fact, "\n"]).collect::<String>())?;
    }
    let mut released = String::new();
    for release in super::recorded()? {
        let baseline = std::fs::read_to_string(release.join("interface.txt"))?;
        released.push_str(&baseline);
        let broken = broken(&baseline, &facts);
        ensure!(broken.is_empty(), "the interface of {} has changed:\n{}", release.display(), broken.join("\n"));
    }
    let grown = grown(&released, &facts);
    ensure!(grown.is_empty(), "released messages or enums have grown; add a new type instead:\n{}", grown.join("\n"));
    Ok(())
}

/// Many metrics and error reasons appear only after a fault, so these are looked up in the source.
#[test]
fn released_metric_names_and_error_reasons_are_still_in_the_source() -> anyhow::Result<()> {
    let mut source = String::new();
    let mut paths = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates")];
    while let Some(path) = paths.pop() {
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            for entry in std::fs::read_dir(path)? {
                paths.push(entry?.path());
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            source.extend(std::fs::read_to_string(path)?.split("#[cfg(test)]\nmod tests {").next());
        }
    }
    let constants =
        source.split("reason::").filter_map(|rest| rest.split(|c: char| !c.is_ascii_uppercase() && c != '_').next());
    let literals: BTreeSet<&str> = source.split('"').chain(constants).collect();
    for release in super::recorded()? {
        let recorded = std::fs::read_to_string(release.join("literals.txt"))?;
        let gone: Vec<&str> = recorded.lines().filter(|name| !literals.contains(name)).collect();
        ensure!(!recorded.is_empty() && gone.is_empty(), "names of {} are gone: {gone:?}", release.display());
    }
    Ok(())
}

#[test]
fn removals_and_new_requirements_break_a_baseline_and_additions_do_not() {
    let baseline = "command grant\ncommand grant: flag --id\ncommand grant: requires argument 1\n";
    let broken = |facts: &[&str]| broken(baseline, &facts.iter().map(|fact| (*fact).to_owned()).collect());
    let kept = ["command grant", "command grant: flag --id"];
    assert!(broken(&[&kept[..], &["command new", "command new: requires --id"]].concat()).is_empty());
    assert_eq!(broken(&kept[..1]), ["gone: command grant: flag --id"]);
    assert_eq!(broken(&[&kept[..], &["command grant: requires --id"]].concat()), ["new: command grant: requires --id"]);
}

#[test]
fn only_a_new_message_or_enum_may_have_new_members() {
    let released = "field v1.Old.a = 1, Optional String\nmessage v1.Old\nmessage v1.Empty\nenum v1.Kind.A = 0\n";
    let allowed = ["field v1.Old.a = 1, Optional String", "field v1.New.a = 1", "enum v1.Old.Inner.A = 0"];
    let refused = ["enum v1.Kind.B = 1", "field v1.Empty.a = 1", "field v1.Old.b = 2, Optional .v1.New"];
    assert_eq!(grown(released, &allowed.iter().chain(&refused).map(|fact| (*fact).to_owned()).collect()), refused);
}

/// Returns the fields and variants that no release has, of messages and enums that one has. They break Rust literals and matches.
fn grown<'a>(released: &str, facts: &'a Facts) -> Vec<&'a str> {
    fn owner(fact: &str) -> Option<&str> {
        let member = fact.strip_prefix("field ").or_else(|| fact.strip_prefix("enum "))?;
        Some(member.split_once(" = ")?.0.rsplit_once('.')?.0)
    }
    let types: BTreeSet<&str> =
        released.lines().filter_map(|fact| fact.strip_prefix("message ").or(owner(fact))).collect();
    let released: BTreeSet<&str> = released.lines().collect();
    let new = facts.iter().map(String::as_str).filter(|fact| !released.contains(fact));
    new.filter(|fact| owner(fact).is_some_and(|owner| types.contains(owner))).collect()
}

/// Returns the removed facts, and the new requirements of released commands.
fn broken(baseline: &str, facts: &Facts) -> Vec<String> {
    let baseline: BTreeSet<&str> = baseline.lines().collect();
    assert!(!baseline.is_empty(), "the baseline is empty");
    let gone = baseline.iter().filter(|fact| !fact.contains(": requires ") && !facts.contains(**fact));
    let required = facts.iter().filter(|fact| {
        let command = fact.split_once(": requires ").map(|(command, _)| command);
        command.is_some_and(|command| baseline.contains(command)) && !baseline.contains(fact.as_str())
    });
    gone.map(|fact| format!("gone: {fact}")).chain(required.map(|fact| format!("new: {fact}"))).collect()
}

/// Reads the help of every command. An alias is seen only if it is visible there.
async fn commands(facts: &mut Facts) -> anyhow::Result<()> {
    let mut global = Facts::new();
    let mut waiting: Vec<Vec<String>> = vec![Vec::new()];
    while let Some(path) = waiting.pop() {
        let args: Vec<&str> = path.iter().map(String::as_str).chain(["-h"]).collect();
        let help = run_in(&[], &args).await?.done();
        // The top-level help groups its commands under several headings.
        let is_group = |line: &&str| line.ends_with(':') && !line.starts_with(' ') && !OTHER_HEADINGS.contains(line);
        for entry in help.lines().filter(is_group).flat_map(|heading| entries(&help, heading)) {
            let names = entry.split(' ').take(1).chain(listed(&entry, "aliases")).filter(|name| *name != "help");
            waiting.extend(names.map(|name| [path.clone(), vec![name.to_owned()]].concat()));
        }
        let mut own = arguments(&help);
        if path.is_empty() {
            global.clone_from(&own);
        } else if path != ["check"] {
            // One command is enough to show that the global flags are global.
            own.retain(|fact| !global.contains(fact));
        }
        let command = format!("command portcullis {}", path.join(" "));
        facts.extend(own.iter().map(|fact| format!("{}: {fact}", command.trim_end())));
        facts.insert(command.trim_end().to_owned());
    }
    Ok(())
}

fn arguments(help: &str) -> Facts {
    let mut facts = Facts::new();
    let mut describe = |name: &str, entry: &str| {
        facts.insert(name.to_owned());
        facts.extend(listed(entry, "default").map(|value| format!("{name} default {value}")));
        facts.extend(listed(entry, "possible values").map(|value| format!("{name} value {value}")));
        facts.extend(listed(entry, "env").filter_map(|env| Some(format!("{name} env {}", env.split_once('=')?.0))));
    };
    for (position, entry) in (1..).zip(entries(help, "Arguments:")) {
        describe(&format!("argument {position}"), &entry);
        if entry.split(' ').next().is_some_and(|name| name.ends_with("...")) {
            describe(&format!("argument {position} repeats"), "");
        }
        if entry.starts_with('<') {
            describe(&format!("requires argument {position}"), "");
        }
    }
    for entry in [entries(help, "Options:"), entries(help, "Global options:")].concat() {
        let names: Vec<&str> = entry.split(' ').take_while(|word| word.starts_with('-')).collect();
        let takes_value = entry.split(' ').nth(names.len()).is_some_and(|word| word.starts_with(['<', '[']));
        for name in names.iter().map(|name| name.trim_end_matches(',')).chain(listed(&entry, "aliases")) {
            describe(&format!("{} {name}", if takes_value { "option" } else { "flag" }), &entry);
        }
    }
    let usage = help.lines().find(|line| line.starts_with("Usage:")).unwrap_or_default();
    facts.extend(usage.split(' ').filter(|word| word.starts_with("--")).map(|flag| format!("requires {flag}")));
    facts
}

/// Returns the entries under a heading of the help, each as one line.
fn entries(help: &str, heading: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    for line in help.lines().skip_while(|line| *line != heading).skip(1) {
        let words = line.split_whitespace().collect::<Vec<_>>().join(" ");
        match (line.len() - line.trim_start().len(), entries.last_mut()) {
            _ if words.is_empty() => {}
            (0, _) => break,
            (7.., Some(entry)) => entry.extend([" ", &words]),
            _ => entries.push(words),
        }
    }
    entries
}

/// Returns `a` and `b` of `[label: a, b]`.
fn listed<'a>(entry: &'a str, label: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let list = entry.split_once(&format!("[{label}: ")).and_then(|(_, rest)| rest.split_once(']'));
    list.into_iter().flat_map(|(list, _)| list.split(", "))
}

/// Reads the default of each setting, and tries it in the environment and in a file.
async fn settings(folder: &Path, facts: &mut Facts) -> anyhow::Result<()> {
    let defaults: BTreeMap<String, Value> =
        serde_json::from_str(&run_in(&[], &["-o", "json", "config"]).await?.done())?;
    let file = folder.join("settings.toml").display().to_string();
    for (name, setting) in defaults {
        facts.insert(format!("setting {name} default {}", setting["value"]));
        let variable = format!("PORTCULLIS_{}", name.to_uppercase().replace('-', "_"));
        for source in ["environment", "file"] {
            for value in [setting["value"].clone(), json!(1), json!("off")] {
                std::fs::write(&file, format!("{name} = {value}\n"))?;
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                let given = if source == "file" { ("PORTCULLIS_CONFIG", &*file) } else { (&*variable, &*text) };
                let ran = run_in(&[given], &["-o", "json", "config"]).await?;
                if serde_json::from_str::<Value>(&ran.stdout).is_ok_and(|all| all[&name]["source"] == source) {
                    facts.insert(format!("setting {name} from {source}"));
                    break;
                }
            }
        }
    }
    Ok(())
}

/// Reads the protobuf descriptors through gRPC reflection.
async fn descriptors(endpoint: &str, facts: &mut Facts) -> anyhow::Result<()> {
    let mut client = ServerReflectionClient::new(Endpoint::from_shared(format!("http://{endpoint}"))?.connect().await?);
    // The peer service is not listed, because the client listener does not serve it.
    let peer = MessageRequest::FileByFilename("portcullis/peer/v1/peer.proto".to_owned());
    let mut waiting = vec![MessageRequest::ListServices(String::new()), peer];
    let mut seen = BTreeSet::new();
    while let Some(request) = waiting.pop() {
        let request = ServerReflectionRequest { host: String::new(), message_request: Some(request) };
        let mut responses = client.server_reflection_info(futures::stream::iter([request])).await?.into_inner();
        match responses.message().await?.and_then(|response| response.message_response) {
            Some(MessageResponse::ListServicesResponse(list)) => {
                let names = list.service.into_iter().map(|service| service.name);
                waiting.extend(
                    names.filter(|name| name.starts_with("portcullis.")).map(MessageRequest::FileContainingSymbol),
                );
            }
            Some(MessageResponse::FileDescriptorResponse(files)) => {
                for bytes in files.file_descriptor_proto {
                    let file = FileDescriptorProto::decode(bytes.as_slice())?;
                    if file.package().starts_with("portcullis.") && seen.insert(file.name().to_owned()) {
                        describe_file(&file, facts);
                        let own = file.dependency.into_iter().filter(|name| name.starts_with("portcullis/"));
                        waiting.extend(own.map(MessageRequest::FileByFilename));
                    }
                }
            }
            other => bail!("reflection answered {other:?}"),
        }
    }
    Ok(())
}

fn describe_file(file: &FileDescriptorProto, facts: &mut Facts) {
    let stream = |streams| if streams { "stream " } else { "" };
    for service in &file.service {
        facts.extend(service.method.iter().map(|method| {
            let input = format!("{}{}", stream(method.client_streaming()), method.input_type());
            let output = format!("{}{}", stream(method.server_streaming()), method.output_type());
            format!("rpc {}.{}/{} ({input}) returns ({output})", file.package(), service.name(), method.name())
        }));
    }
    describe_types(file.package(), &file.message_type, &file.enum_type, facts);
}

fn describe_types(scope: &str, messages: &[DescriptorProto], enums: &[EnumDescriptorProto], facts: &mut Facts) {
    for of in enums {
        facts.extend(
            of.value.iter().map(|value| format!("enum {scope}.{}.{} = {}", of.name(), value.name(), value.number())),
        );
    }
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        for field in &message.field {
            let kind = field.type_name.clone().unwrap_or_else(|| format!("{:?}", field.r#type()));
            let oneof = field.oneof_index.and_then(|index| message.oneof_decl.get(usize::try_from(index).ok()?));
            let label = oneof.map_or_else(|| format!("{:?}", field.label()), |oneof| format!("oneof {}", oneof.name()));
            facts.insert(format!(
                "field {name}.{} = {}, {label} {kind}, JSON {}",
                field.name(),
                field.number(),
                field.json_name()
            ));
        }
        describe_types(&name, &message.nested_type, &message.enum_type, facts);
        facts.insert(format!("message {name}"));
    }
}

/// Reads the routes, and the metrics of a node that has served a write and a check.
async fn http(server: &mut Server, facts: &mut Facts) -> anyhow::Result<()> {
    server.until_succeeds(&["role", "create", "viewer", "--permission", "document#view"]).await?;
    server.until_succeeds(&["grant", "user:ann", "viewer", "document:plan"]).await?;
    server.until_succeeds(&["check", "user:ann", "view", "document:plan"]).await?;
    for route in ["/livez", "/readyz", "/metrics"] {
        wait::until_true(route, TIMEOUT, async || Ok(server.get(route).await?.split(' ').nth(1) == Some("200")))
            .await?;
        facts.insert(format!("route {route}"));
    }
    // These appear last, because a node samples its disk and tenants periodically.
    let metrics = wait::until("the periodic metrics", TIMEOUT, async || {
        let metrics = server.get("/metrics").await?;
        Ok(["portcullis_disk_free_bytes", "portcullis_tenant_checks_total"]
            .iter()
            .all(|name| metrics.contains(name))
            .then_some(metrics))
    });
    for line in metrics.await?.lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            facts.insert(format!("metric {name_and_type}"));
        } else if line.starts_with("portcullis_")
            && let Some((name, rest)) = line.split_once('{')
        {
            for label in rest.split_once('}').context("the labels do not end")?.0.split(',') {
                let key = label.split('=').next().filter(|key| FREE_LABELS.contains(key));
                facts.insert(format!("metric {name} label {}", key.unwrap_or(label)));
            }
        }
    }
    Ok(())
}
