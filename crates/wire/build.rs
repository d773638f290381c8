//! Generates the messages and services from `proto/` without protoc. Also generates the services of `authzed.api.v1`
//! from `descriptors/`. Their messages come from a crate that has neither services nor descriptors.

#[path = "build/lists.rs"]
mod lists;
#[path = "build/native.rs"]
mod native;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use prost::Message;
use prost_types::{FileDescriptorSet, ServiceDescriptorProto};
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
    let mut compiler = protox::Compiler::new([root])?;
    compiler.include_source_info(true).include_imports(true).open_files(&files)?;
    let descriptors = compiler.file_descriptor_set();
    let out = Path::new(&env::var("OUT_DIR")?).join("descriptors.bin");
    // `descriptors` lacks the custom options, because prost drops extensions.
    fs::write(out, compiler.encode_file_descriptor_set())?;
    let mut methods = typed_methods(&descriptors, native::PACKAGE, "crate::v1")?;
    methods += &native::requests(&compiler.descriptor_pool())?;
    methods += &lists::macros(&compiler.descriptor_pool())?;
    let mut config = tonic_prost_build::Config::new();
    config.enable_type_names();
    // These variants are much larger than the others.
    config.boxed(".portcullis.v1.Change.change.grant");
    config.boxed(".portcullis.v1.Change.change.request");
    config.boxed(".portcullis.v1.EventData.object.grant");
    config.boxed(".portcullis.v1.EventData.object.request");
    tonic_prost_build::configure().compile_fds_with_config(descriptors, config)?;
    envoy();
    let out = PathBuf::from(env::var("OUT_DIR")?);
    methods += &openfga(&out)?;
    methods += &authzed(&out)?;
    Ok(fs::write(out.join("methods.rs"), methods)?)
}

/// Returns the source of a type for each service of a package, with an `rpc::Method` for each of its RPCs.
fn typed_methods(descriptors: &FileDescriptorSet, package: &str, module: &str) -> Result<String, std::fmt::Error> {
    let side = |name: &str, is_stream| {
        let message = name.replace(&format!(".{package}."), "");
        format!("{}<{module}::{message}>", if is_stream { "Many" } else { "One" })
    };
    let mut source = String::new();
    let mut paths = Vec::new();
    for service in descriptors.file.iter().filter(|file| file.package() == package).flat_map(|file| &file.service) {
        let name = service.name();
        writeln!(source, "/// `{package}.{name}`.\npub struct {name};\nimpl {name} {{")?;
        for rpc in &service.method {
            let path = format!("/{package}.{name}/{}", rpc.name());
            let request = side(rpc.input_type(), rpc.client_streaming());
            let response = side(rpc.output_type(), rpc.server_streaming());
            writeln!(
                source,
                "/// `{path}`.\npub const fn {}() -> Method<{request}, {response}> {{",
                snake(rpc.name())
            )?;
            let layout = if package == native::PACKAGE {
                format!("Some(&{})", native::layout_name(rpc.input_type()))
            } else {
                "None".to_owned()
            };
            writeln!(source, "Method::new({path:?}, {layout})\n}}")?;
            paths.push(path);
        }
        writeln!(source, "}}")?;
    }
    let constant = package.replace('.', "_").to_uppercase();
    writeln!(source, "/// The path of every RPC of `{package}`.\npub const {constant}: &[&str] = &{paths:?};")?;
    Ok(source)
}

/// Writes the server and the client of Envoy's external authorization. `src/envoy.rs` has the messages.
fn envoy() {
    let check = Method::builder()
        .name("check")
        .route_name("Check")
        .input_type("crate::envoy::CheckRequest")
        .output_type("crate::envoy::CheckResponse")
        .codec_path("tonic_prost::ProstCodec");
    let service = Service::builder().name("Authorization").package("envoy.service.auth.v3").method(check.build());
    tonic_build::manual::Builder::new().compile(&[service.build()]);
}

/// Writes the descriptors, the messages and the service of `openfga.v1`. Returns its [`typed_methods`].
fn openfga(out: &Path) -> Result<String, Box<dyn std::error::Error>> {
    let mut descriptors = protox::compile(["openfga/v1/openfga_service.proto"], ["descriptors"])?;
    for file in &mut descriptors.file {
        file.source_code_info = None;
    }
    fs::write(out.join("openfga-descriptors.bin"), descriptors.encode_to_vec())?;
    let mut config = tonic_prost_build::Config::new();
    // A model's translation must not depend on the order of a hash map.
    config.enable_type_names().btree_map(["."]);
    let methods = typed_methods(&descriptors, "openfga.v1", "crate::openfga::v1")?;
    tonic_prost_build::configure().compile_fds_with_config(descriptors, config)?;
    Ok(methods)
}

/// Writes the descriptors, the servers and the method paths of `authzed.api.v1`. Returns its [`typed_methods`].
fn authzed(out: &Path) -> Result<String, Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=descriptors");
    let services = ["permission", "schema", "watch", "experimental"];
    let mut files = services.map(|name| format!("authzed/api/v1/{name}_service.proto")).to_vec();
    files.push("google/rpc/error_details.proto".to_owned());
    let mut descriptors = protox::compile(files, ["descriptors"])?;
    for file in &mut descriptors.file {
        file.source_code_info = None;
    }
    fs::write(out.join("authzed-descriptors.bin"), descriptors.encode_to_vec())?;
    let (services, paths): (Vec<Service>, String) =
        descriptors.file.iter().flat_map(|file| &file.service).map(service).unzip();
    tonic_build::manual::Builder::new().build_client(false).compile(&services);
    fs::write(out.join("authzed-methods.txt"), paths)?;
    Ok(typed_methods(&descriptors, "authzed.api.v1", "crate::authzed::v1")?)
}

/// Builds a service and the paths of its methods.
fn service(described: &ServiceDescriptorProto) -> (Service, String) {
    let message = |name: &str| name.replace(".authzed.api.v1.", "spicedb_grpc_tonic::v1::");
    let mut paths = String::new();
    let mut service = Service::builder().name(described.name()).package("authzed.api.v1");
    for rpc in &described.method {
        let method = Method::builder()
            .name(snake(rpc.name()))
            .route_name(rpc.name())
            .input_type(message(rpc.input_type()))
            .output_type(message(rpc.output_type()))
            .codec_path("tonic_prost::ProstCodec");
        let method = if rpc.client_streaming() { method.client_streaming() } else { method };
        let method = if rpc.server_streaming() { method.server_streaming() } else { method };
        service = service.method(method.build());
        paths.extend(["/authzed.api.v1.", described.name(), "/", rpc.name(), "\n"]);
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
