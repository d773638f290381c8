//! `examples/service-config.json` retries exactly the reads, and the writes that are safe to repeat.
//!
//! `UPDATE_REFERENCE=1 cargo xtask test --black-box service_config::` rewrites its list of methods.

use std::path::Path;

use anyhow::Context;
use portcullis_wire::v1::MethodClass;
use prost_reflect::{DescriptorPool, MethodDescriptor};

use crate::methods::class_of;

/// gRPC can retry a stream of requests only while all of it fits its buffer.
fn is_retried(method: &MethodDescriptor) -> bool {
    class_of(method) != MethodClass::UnrepeatableWrite && !method.is_client_streaming()
}

#[test]
fn the_service_config_retries_reads_and_repeatable_writes() -> anyhow::Result<()> {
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
