//! `examples/service-config.json` retries exactly the reads, and the writes that an idempotency key makes safe to repeat.
//!
//! `UPDATE_REFERENCE=1 cargo xtask test --black-box service_config::` rewrites its list of methods.

use std::path::Path;

use anyhow::Context;
use prost_reflect::{DescriptorPool, MethodDescriptor};

/// How the names of reads begin.
const READS: &str =
    "BatchCheck Check Classify Explain Export Get List Lookup Prove Read Report StateHash Status Validate Watch WhoAmI";
/// Writes whose retry cannot return the first result, such as a new secret.
const NOT_REPEATABLE: &str = "CreateApiKey CreateJoinToken CreateSlackWebhook CreateWebhook EraseSubject EraseSubjects ImportAuthority PruneAuditLog RotateApiKey RotateAuthority RotateSigningKey";

fn is_retried(method: &MethodDescriptor) -> bool {
    let options = method.input().get_field_by_name("options").map(|field| field.kind());
    if options.is_some_and(|kind| kind.as_message().is_some_and(|message| message.name() == "WriteOptions")) {
        let returns_secret = method.output().fields().any(|field| matches!(field.name(), "secret" | "key"));
        !method.is_client_streaming() && !returns_secret && NOT_REPEATABLE.split(' ').all(|name| name != method.name())
    } else {
        READS.split(' ').any(|prefix| method.name().starts_with(prefix))
    }
}

#[test]
fn the_service_config_retries_reads_and_keyed_writes() -> anyhow::Result<()> {
    let mut lines = Vec::new();
    let pool = DescriptorPool::decode(portcullis_wire::DESCRIPTORS)?;
    for service in pool.services().filter(|service| service.package_name() == "portcullis.v1") {
        for method in service.methods().filter(is_retried) {
            lines.push(format!(r#"        {{"service": "{}", "method": "{}"}}"#, service.full_name(), method.name()));
        }
    }
    lines.sort();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/service-config.json");
    let stored = std::fs::read_to_string(&path)?;
    let (head, _) = stored.split_once("\"name\": [\n").context("the config has no list of methods")?;
    let expected = format!("{head}\"name\": [\n{}\n      ]\n    }}\n  ]\n}}\n", lines.join(",\n"));
    serde_json::from_str::<serde_json::Value>(&expected)?;
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        std::fs::write(&path, &expected)?;
    }
    let is_current = std::fs::read_to_string(&path)? == expected;
    anyhow::ensure!(is_current, "examples/service-config.json is outdated: run this test with UPDATE_REFERENCE=1");
    Ok(())
}
