//! Lists the methods of both APIs, and calls them without knowing their message types.

use std::time::Duration;

use bytes::{Buf, BufMut};
use portcullis_client::{Client, v1};
use portcullis_wire::v1::MethodClass;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor};
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Code, Request, Status, Streaming};

/// These need no permission: callers that initialize a cluster or join by token have none yet.
const NOT_BY_RIGHTS: [&str; 3] = ["Cluster/Init", "Cluster/Join", "Shards/JoinWithoutRoot"];

pub(crate) struct Method {
    path: String,
    /// The request type; [`Method::all`] omits it for `authzed.api.v1`.
    pub(crate) input: Option<MessageDescriptor>,
    /// The response type, likewise.
    pub(crate) output: Option<MessageDescriptor>,
    /// The deadline of each call, if not the node's default.
    pub(crate) timeout: Option<Duration>,
}

impl Method {
    /// Returns the methods of `portcullis.v1`.
    pub(crate) fn native() -> Vec<Self> {
        Self::described(portcullis_wire::DESCRIPTORS, "portcullis.v1")
    }

    /// Returns the methods of `authzed.api.v1`, with their message types.
    pub(crate) fn authzed() -> Vec<Self> {
        Self::described(portcullis_wire::authzed::DESCRIPTORS, "authzed.api.v1")
    }

    pub(crate) fn openfga() -> Vec<Self> {
        Self::described(portcullis_wire::openfga::DESCRIPTORS, "openfga.v1")
    }

    fn described(descriptors: &[u8], package: &str) -> Vec<Self> {
        let pool = DescriptorPool::decode(descriptors).unwrap();
        let mut all = Vec::new();
        for service in pool.services().filter(|service| service.package_name() == package) {
            all.extend(service.methods().map(|method| Self {
                path: format!("/{}/{}", service.full_name(), method.name()),
                input: Some(method.input()),
                output: Some(method.output()),
                timeout: None,
            }));
        }
        all
    }

    /// Returns all methods that are subject to authorization.
    pub(crate) fn all() -> Vec<Self> {
        let mut all = Self::native();
        let authzed = portcullis_wire::authzed::METHODS.lines();
        all.extend(authzed.map(|path| Self { path: path.to_owned(), input: None, output: None, timeout: None }));
        all.retain(|method| !NOT_BY_RIGHTS.contains(&method.name()));
        all
    }

    /// Returns the short name, such as `Grants/GetGrant`.
    pub(crate) fn name(&self) -> &str {
        self.path.rsplit('.').next().unwrap_or_default()
    }

    /// Calls the method with an API key and returns the first response, still encoded. Sends an empty request if
    /// `message` is `None`.
    pub(crate) async fn call(
        &self,
        client: &Client,
        key: &str,
        tenant: &str,
        message: Option<&DynamicMessage>,
    ) -> anyhow::Result<Result<Vec<u8>, Status>> {
        let mut request = Request::new(futures::stream::iter([message.map_or_default(Message::encode_to_vec)]));
        request.metadata_mut().insert("authorization", format!("Bearer {key}").parse()?);
        request.metadata_mut().insert("portcullis-tenant", tenant.parse()?);
        if let Some(timeout) = self.timeout {
            request.set_timeout(timeout);
        }
        let mut grpc = Grpc::new(client.channel());
        grpc.ready().await?;
        let response = match grpc.streaming(request, self.path.parse()?, Bytes).await {
            // This watch sends nothing until there is a change.
            Ok(_) if self.name() == "WatchService/Watch" => Ok(Vec::new()),
            Ok(answer) if self.name() == "Tenants/ListAccessChanges" => all_access_changes(answer.into_inner()).await,
            Ok(answer) => answer.into_inner().message().await.map(Option::unwrap_or_default),
            Err(status) => Err(status),
        };
        if let Err(status) = &response {
            let is_beside_the_point =
                matches!(status.code(), Code::Unauthenticated | Code::Unimplemented | Code::Internal);
            assert!(!is_beside_the_point, "{}: {status}", self.path);
        }
        Ok(response)
    }
}

/// Returns the class that a native method declares.
pub(crate) fn class_of(method: &MethodDescriptor) -> MethodClass {
    let option = method.parent_pool().get_extension_by_name("portcullis.v1.method_class").unwrap();
    MethodClass::try_from(method.options().get_extension(&option).as_enum_number().unwrap()).unwrap()
}

/// Merges a stream of `ListAccessChanges` into one message. The node ends each page after a fixed time, so the first message alone
/// depends on the speed of the machine.
async fn all_access_changes(mut messages: Streaming<Vec<u8>>) -> Result<Vec<u8>, Status> {
    let mut all = v1::ListAccessChangesResponse::default();
    while let Some(message) = messages.message().await? {
        let earlier = std::mem::replace(&mut all, v1::ListAccessChangesResponse::decode(&message[..]).unwrap());
        all.changes = earlier.changes.into_iter().chain(all.changes).collect();
        all.conditional += earlier.conditional;
        if !earlier.incomplete.is_empty() {
            all.incomplete = earlier.incomplete;
        }
    }
    Ok(all.encode_to_vec())
}

/// A codec that passes encoded messages through.
#[derive(Clone, Copy, Default)]
pub(crate) struct Bytes;

impl Codec for Bytes {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Bytes {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Bytes {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        let mut message = vec![0; buffer.remaining()];
        buffer.copy_to_slice(&mut message);
        Ok(Some(message))
    }
}
