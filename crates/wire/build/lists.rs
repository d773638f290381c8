//! Lists the native RPCs for the server and the Rust client, so that a new one needs no line in either.

use std::fmt::{self, Write as _};

use protox::prost_reflect::{DescriptorPool, MethodDescriptor};

use crate::native::{PACKAGE, option};
use crate::snake;

/// Returns the source of `server_methods!` and `client_methods!`. Each takes the name of the macro that declares the methods.
pub(crate) fn macros(pool: &DescriptorPool) -> Result<String, fmt::Error> {
    let mut server = String::new();
    let mut client = String::new();
    for service in pool.services().filter(|service| service.package_name() == PACKAGE) {
        writeln!(server, "{} {{", service.name())?;
        for method in service.methods() {
            let stream = if method.is_client_streaming() { "(stream)" } else { "" };
            let items = page_items(&method).map_or_default(|items| format!(" => {items}"));
            writeln!(server, "{}{stream}{items};", snake(method.name()))?;
            // The client has its own types for these.
            if !method.is_client_streaming() && option(&method.options(), "is_endless").is_none() {
                writeln!(client, "$declare!({});", client_row(&method))?;
            }
        }
        server += "}\n";
    }
    let head = "#[doc(hidden)]\n#[macro_export]\nmacro_rules!";
    Ok(format!(
        "{head} server_methods {{ ($declare:ident) => {{ $declare! {{ {server} }} }}; }}\n\
         {head} client_methods {{ ($declare:ident) => {{ {client} }}; }}\n"
    ))
}

/// Returns the field that holds the page of a unary list.
fn page_items(method: &MethodDescriptor) -> Option<String> {
    if method.is_server_streaming() {
        return None;
    }
    method.input().get_field_by_name("page_size")?;
    Some(method.output().fields().find(protox::prost_reflect::FieldDescriptor::is_list)?.name().to_owned())
}

fn client_row(method: &MethodDescriptor) -> String {
    let (input, output) = (method.input(), method.output());
    format!(
        "#[doc = {:?}] {}: {}, {} => {}{}{}",
        documentation(method),
        snake(method.name()),
        method.parent_service().name(),
        input.name(),
        if method.is_server_streaming() { "stream " } else { "" },
        output.name(),
        if input.get_field_by_name("tenant").is_some() { ", tenant" } else { "" },
    )
}

/// Returns a method's comment, with its sentences after `Errors:` as a section.
fn documentation(method: &MethodDescriptor) -> String {
    let file = method.parent_file();
    let mut locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let comment = locations
        .find(|it| it.path == method.path())
        .map_or_default(prost_types::source_code_info::Location::leading_comments);
    let comment = comment.split_whitespace().collect::<Vec<_>>().join(" ");
    let common = "[common errors](Error#common-errors)";
    match comment.split_once(" Errors: ") {
        Some((text, errors)) => format!("{text}\n\n# Errors\n\nBesides the {common}: {errors}"),
        None => format!("{comment}\n\n# Errors\n\nOnly the {common}."),
    }
}
