//! Generates the messages and services from `proto/` without protoc. Also generates the services of `authzed.api.v1`,
//! whose messages come from a crate that has no services.

use std::path::Path;
use std::{env, fs};

use prost::Message;
use tonic_build::manual::{Method, Service};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Relative to the package, because checkouts can share this script once it is compiled.
    let root = Path::new("../../proto");
    println!("cargo::rerun-if-changed={}", root.display());
    let mut files = Vec::new();
    for folder in ["portcullis/v1", "portcullis/peer/v1"] {
        for entry in fs::read_dir(root.join(folder))? {
            files.push(entry?.path());
        }
    }
    files.sort();
    let descriptors = protox::compile(&files, [root])?;
    let out = Path::new(&env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(out, descriptors.encode_to_vec())?;
    let mut config = tonic_prost_build::Config::new();
    config.enable_type_names();
    // These variants are much larger than the others.
    config.boxed(".portcullis.v1.Change.change.grant");
    config.boxed(".portcullis.v1.Change.change.request");
    config.boxed(".portcullis.v1.EventData.object.grant");
    config.boxed(".portcullis.v1.EventData.object.request");
    tonic_prost_build::configure().compile_fds_with_config(descriptors, config)?;
    let (services, paths): (Vec<Service>, String) = authzed().into_iter().unzip();
    tonic_build::manual::Builder::new().build_client(false).compile(&services);
    fs::write(Path::new(&env::var("OUT_DIR")?).join("authzed-methods.txt"), paths)?;
    Ok(())
}

/// The streaming mode of a method.
#[derive(Clone, Copy)]
enum Way {
    Unary,
    /// Server streaming.
    Streaming,
    /// Client streaming.
    Uploading,
}

/// Returns the services of `authzed.api.v1`. The experimental service's methods use the messages of the methods that
/// replaced them.
fn authzed() -> Vec<(Service, String)> {
    use Way::{Streaming, Unary, Uploading};
    vec![
        service(
            "PermissionsService",
            &[
                ("CheckPermission", "CheckPermission", Unary),
                ("CheckBulkPermissions", "CheckBulkPermissions", Unary),
                ("ExpandPermissionTree", "ExpandPermissionTree", Unary),
                ("LookupResources", "LookupResources", Streaming),
                ("LookupSubjects", "LookupSubjects", Streaming),
                ("ReadRelationships", "ReadRelationships", Streaming),
                ("WriteRelationships", "WriteRelationships", Unary),
                ("DeleteRelationships", "DeleteRelationships", Unary),
                ("ImportBulkRelationships", "ImportBulkRelationships", Uploading),
                ("ExportBulkRelationships", "ExportBulkRelationships", Streaming),
            ],
        ),
        service(
            "SchemaService",
            &[
                ("ReadSchema", "ReadSchema", Unary),
                ("WriteSchema", "WriteSchema", Unary),
                ("ReflectSchema", "ReflectSchema", Unary),
                ("ComputablePermissions", "ComputablePermissions", Unary),
                ("DependentRelations", "DependentRelations", Unary),
                ("DiffSchema", "DiffSchema", Unary),
            ],
        ),
        service("WatchService", &[("Watch", "Watch", Streaming)]),
        service(
            "ExperimentalService",
            &[
                ("BulkImportRelationships", "ImportBulkRelationships", Uploading),
                ("BulkExportRelationships", "ExportBulkRelationships", Streaming),
                ("BulkCheckPermission", "CheckBulkPermissions", Unary),
            ],
        ),
    ]
}

/// Builds a service and the paths of its methods from the method and message names.
fn service(name: &str, methods: &[(&str, &str, Way)]) -> (Service, String) {
    let mut paths = String::new();
    let mut service = Service::builder().name(name).package("authzed.api.v1");
    for (route, messages, way) in methods {
        let method = Method::builder()
            .name(snake(route))
            .route_name(*route)
            .input_type(format!("spicedb_grpc_tonic::v1::{messages}Request"))
            .output_type(format!("spicedb_grpc_tonic::v1::{messages}Response"))
            .codec_path("tonic_prost::ProstCodec");
        let method = match way {
            Way::Unary => method,
            Way::Streaming => method.server_streaming(),
            Way::Uploading => method.client_streaming(),
        };
        service = service.method(method.build());
        paths.extend(["/authzed.api.v1.", name, "/", route, "\n"]);
    }
    (service.build(), paths)
}

/// Converts a name such as `CheckPermission` to `check_permission`.
fn snake(name: &str) -> String {
    let mut words = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push('_');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}
