//! The methods of the public API, from its descriptors, and the conversion of their messages from and to JSON.

use std::sync::LazyLock;

use anyhow::{Context, Result};
use portcullis_wire::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, SerializeOptions};
use serde_json::Value;

use super::idp;

/// The methods that are never sent, each with the reason.
const EXCLUDED: [(&str, &str); 9] = [
    ("Webhooks/TestWebhook", "connects to a real network"),
    ("Backups/CreateBackup", "runs on a thread of its own; every run restores a dump instead"),
    ("Cluster/Join", "the nemesis changes the members"),
    ("Cluster/AddNode", "the nemesis changes the members"),
    ("Cluster/PromoteNode", "the nemesis changes the members"),
    ("Cluster/UpdateNode", "the nemesis changes the members"),
    ("Cluster/RemoveNode", "the nemesis changes the members"),
    ("Shards/JoinWithoutRoot", "the nodes outside the root join while the cluster forms"),
    ("OpenFGAService/UpdateStore", "is not implemented, in OpenFGA either"),
];

/// How the names of writes begin, if their requests have no write options.
const WRITES: [&str; 11] = [
    "Write",
    "Delete",
    "Import",
    "BulkImport",
    "Init",
    "CreateShard",
    "CreateStore",
    "AddShard",
    "RemoveShard",
    "Move",
    "CancelTenant",
];

/// All methods that are sent.
pub(super) static METHODS: LazyLock<Vec<Method>> = LazyLock::new(|| {
    let mut methods = Vec::new();
    for (descriptors, package) in [
        (portcullis_wire::DESCRIPTORS, "portcullis.v1"),
        (portcullis_wire::authzed::DESCRIPTORS, "authzed.api.v1"),
        (portcullis_wire::openfga::DESCRIPTORS, "openfga.v1"),
    ] {
        let pool = DescriptorPool::decode(descriptors).expect("INVARIANT: the build wrote these descriptors");
        for service in pool.services().filter(|service| service.package_name() == package) {
            methods.extend(service.methods().map(Method::new));
        }
    }
    methods.extend(idp::descriptors().services().flat_map(|it| it.methods().map(Method::new).collect::<Vec<_>>()));
    methods.retain(|method| EXCLUDED.iter().all(|(name, _)| *name != method.path));
    methods
});

/// An RPC, or an operation of an identity provider.
#[expect(clippy::struct_excessive_bools, reason = "they are independent properties")]
pub(super) struct Method {
    pub(super) descriptor: MethodDescriptor,
    /// `Service/Method`.
    pub(super) path: String,
    pub(super) is_write: bool,
    pub(super) is_authzed: bool,
    /// Whether it is an operation of [`idp`], which is sent as plain HTTP.
    pub(super) is_http: bool,
    /// Whether the request names a tenant, and needs rights over it.
    pub(super) has_tenant: bool,
}

impl Method {
    fn new(descriptor: MethodDescriptor) -> Self {
        let (service, has) =
            (descriptor.parent_service(), |field| descriptor.input().get_field_by_name(field).is_some());
        let is_authzed = service.package_name().starts_with("authzed");
        let is_http = service.package_name() == idp::PACKAGE;
        Self {
            path: format!("{}/{}", service.name(), descriptor.name()),
            is_write: is_http || has("options") || WRITES.iter().any(|verb| descriptor.name().starts_with(verb)),
            is_authzed,
            is_http,
            has_tenant: is_authzed || has("tenant") || (has("store_id") && descriptor.name() != "DeleteStore"),
            descriptor,
        }
    }

    /// Returns the method `Service/Method`, or the first one with this name.
    pub(super) fn named(name: &str) -> &'static Self {
        let found = METHODS.iter().find(|method| method.path == name || method.name() == name);
        found.expect("INVARIANT: methods are never removed")
    }

    pub(super) fn service(&self) -> &str {
        self.path.split_once('/').map_or("", |(service, _)| service)
    }

    pub(super) fn is_openfga(&self) -> bool {
        self.service() == "OpenFGAService"
    }

    pub(super) fn name(&self) -> &str {
        self.descriptor.name()
    }

    /// Returns whether the method's request names something that need not exist yet.
    pub(super) fn creates(&self) -> bool {
        ["Create", "Set", "Write", "Report", "Deactivate", "Offboard"].iter().any(|verb| self.name().starts_with(verb))
    }

    /// Returns the body of a call with one message.
    pub(super) fn encode(&self, request: &Value) -> Result<Vec<u8>> {
        let message = DynamicMessage::deserialize(self.descriptor.input(), request);
        let message =
            message.with_context(|| format!("`{request}` is not a request of {}", self.path))?.encode_to_vec();
        Ok([&[0][..], &u32::try_from(message.len())?.to_be_bytes(), &message].concat())
    }

    /// Returns the complete messages in the body of a response. Fields that have their default values are absent.
    pub(super) fn decode(&self, mut body: &[u8]) -> Result<Vec<Value>> {
        let options = SerializeOptions::new().use_proto_field_name(true).stringify_64_bit_integers(false);
        let mut messages = Vec::new();
        while let Some(([_, length @ ..], rest)) = body.split_first_chunk::<5>()
            && let Some((message, rest)) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length))?)
        {
            let message = DynamicMessage::decode(self.descriptor.output(), message)?;
            messages.push(message.serialize_with_options(serde_json::value::Serializer, &options)?);
            body = rest;
        }
        Ok(messages)
    }
}
