//! Server reflection, in both versions of the protocol.

use portcullis_wire::{MethodName, method_names, service_names};
use tonic::service::Routes;
use tonic_reflection::pb;
use tonic_reflection::server::Builder;

const DESCRIPTORS: [&[u8]; 6] = [
    portcullis_wire::DESCRIPTORS,
    portcullis_wire::authzed::DESCRIPTORS,
    portcullis_wire::openfga::DESCRIPTORS,
    tonic_health::pb::FILE_DESCRIPTOR_SET,
    pb::v1::FILE_DESCRIPTOR_SET,
    pb::v1alpha::FILE_DESCRIPTOR_SET,
];

/// This package is served on the peer listener only.
const PEER_PACKAGE: &str = "portcullis.peer.v1";

const VALID: &str = "INVARIANT: the build wrote these descriptors";

/// Returns every method that a client can call.
pub fn methods() -> Vec<MethodName> {
    let methods = DESCRIPTORS.into_iter().flat_map(|set| method_names(set).expect(VALID));
    methods.filter(|method| !method.service.starts_with(PEER_PACKAGE)).collect()
}

pub(crate) fn add_to(routes: Routes) -> Routes {
    let names = DESCRIPTORS.into_iter().flat_map(|set| service_names(set).expect(VALID));
    let names: Vec<String> = names.filter(|name| !name.starts_with(PEER_PACKAGE)).collect();
    let builder = || {
        let builder = DESCRIPTORS.into_iter().fold(Builder::configure(), Builder::register_encoded_file_descriptor_set);
        names.iter().fold(builder, Builder::with_service_name)
    };
    routes.add_service(builder().build_v1().expect(VALID)).add_service(builder().build_v1alpha().expect(VALID))
}
