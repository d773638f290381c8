//! The RPCs that are served over HTTP, by path.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, MethodDescriptor};

/// The routes of SpiceDB's gateway below `/v1/`, for the methods that are served.
const GATEWAY: [(&str, &str); 20] = [
    ("permissions/check", "CheckPermission"),
    ("permissions/checkbulk", "CheckBulkPermissions"),
    ("permissions/expand", "ExpandPermissionTree"),
    ("permissions/resources", "LookupResources"),
    ("permissions/subjects", "LookupSubjects"),
    ("relationships/read", "ReadRelationships"),
    ("relationships/write", "WriteRelationships"),
    ("relationships/delete", "DeleteRelationships"),
    ("relationships/importbulk", "ImportBulkRelationships"),
    ("relationships/exportbulk", "ExportBulkRelationships"),
    ("schema/read", "ReadSchema"),
    ("schema/write", "WriteSchema"),
    ("schema/reflectschema", "ReflectSchema"),
    ("schema/diffschema", "DiffSchema"),
    ("schema/permissions/computable", "ComputablePermissions"),
    ("schema/permissions/dependent", "DependentRelations"),
    ("watch", "Watch"),
    ("experimental/permissions/bulkcheckpermission", "BulkCheckPermission"),
    ("experimental/relationships/bulkimport", "BulkImportRelationships"),
    ("experimental/relationships/bulkexport", "BulkExportRelationships"),
];

const VALID: &str = "INVARIANT: the build wrote these descriptors";

/// The descriptors of `authzed.api.v1`, which include those of error details.
pub(crate) static AUTHZED: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(portcullis_wire::authzed::DESCRIPTORS).expect(VALID));

static METHODS: LazyLock<BTreeMap<String, MethodDescriptor>> = LazyLock::new(|| {
    let native = DescriptorPool::decode(portcullis_wire::DESCRIPTORS).expect(VALID);
    let native = of_package(&native, "portcullis.v1").into_iter().map(|method| (grpc_path(&method), method));
    let authzed = of_package(&AUTHZED, "authzed.api.v1");
    let gateway = GATEWAY.into_iter().map(|(path, name)| {
        let method = authzed.iter().find(|method| method.name() == name).expect(VALID);
        (format!("/v1/{path}"), method.clone())
    });
    native.chain(gateway).collect()
});

pub(crate) fn at(path: &str) -> Option<&'static MethodDescriptor> {
    METHODS.get(path)
}

pub(crate) fn all() -> impl Iterator<Item = (&'static String, &'static MethodDescriptor)> {
    METHODS.iter()
}

pub(crate) fn grpc_path(method: &MethodDescriptor) -> String {
    ["/", method.parent_service().full_name(), "/", method.name()].concat()
}

fn of_package(pool: &DescriptorPool, package: &str) -> Vec<MethodDescriptor> {
    let mut methods = Vec::new();
    for service in pool.services().filter(|service| service.package_name() == package) {
        methods.extend(service.methods());
    }
    methods
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spicedb_method_has_a_route_and_no_peer_method_has_one() {
        for method in of_package(&AUTHZED, "authzed.api.v1") {
            assert!(all().any(|(_, served)| *served == method), "{}", method.full_name());
        }
        assert!(all().all(|(path, _)| !path.contains(".peer.")));
    }
}
