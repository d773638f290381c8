//! OpenFGA's API, `openfga.v1`: its messages, its service and their JSON form.

use std::sync::LazyLock;

pub use prost::Name;
pub use prost_types::{Struct, Timestamp};

use prost::Message;
use prost_reflect::{DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor};

/// The generated messages, server and client.
#[expect(
    clippy::pedantic,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    missing_docs,
    reason = "generated; OpenFGA documents its API"
)]
pub mod v1 {
    tonic::include_proto!("openfga.v1");
}

/// The descriptors of the service and its messages, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/openfga-descriptors.bin"));

/// The metadata of a response that names the model which was used.
pub const MODEL_HEADER: &str = "openfga-authorization-model-id";

/// The metadata with which an import chooses the ID of a new store or model.
pub const ID_HEADER: &str = "portcullis-id";

/// Returns the decoded [`DESCRIPTORS`].
pub fn pool() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("INVARIANT: the build wrote these descriptors"));
    &POOL
}

/// Returns the JSON of a message, or `None` if it has a number that JSON cannot represent.
pub fn to_json<M: Message + Name>(message: &M) -> Option<String> {
    let dynamic = DynamicMessage::decode(descriptor::<M>(), message.encode_to_vec().as_slice()).ok()?;
    serde_json::to_string(&dynamic).ok()
}

/// Parses the JSON of a message. Unknown fields are ignored, as they are by OpenFGA.
///
/// # Errors
///
/// Fails if the text is not JSON, or a field has the wrong type.
pub fn from_json<M: Message + Name + Default>(text: &str) -> Result<M, serde_json::Error> {
    let mut parser = serde_json::Deserializer::from_str(text);
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let dynamic = DynamicMessage::deserialize_with_options(descriptor::<M>(), &mut parser, &options)?;
    parser.end()?;
    dynamic.transcode_to().map_err(|problem| serde_json::Error::io(problem.into()))
}

fn descriptor<M: Name>() -> MessageDescriptor {
    pool().get_message_by_name(&M::full_name()).expect("INVARIANT: the message is one of this API")
}
