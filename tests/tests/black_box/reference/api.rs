//! The API reference: one page for each audience, and an index with the types that several of them use.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use prost_reflect::{DescriptorPool, FieldDescriptor, FileDescriptor, Kind, MethodDescriptor, ServiceDescriptor};

use super::compare;
use crate::methods::class_of;

const PACKAGE: &str = "portcullis.v1.";
const SOURCE: &str = "the comments in `proto/portcullis/v1`";
const INDEX: &str = "api.md";
const SEE_ALSO: &str = "See also the [rights](../operate/security.md#built-in-roles) and the
[errors](errors.md), including the [evaluation errors](errors.md#checks-and-lookups) and the [schema errors](errors.md#schemas-and-relationships).";
const APPLICATIONS: &str = "api-applications.md";
const OPERATORS: &str = "api-operators.md";
const GOVERNANCE: &str = "api-governance.md";
/// The page and the name of each audience.
const AUDIENCES: [(&str, &str); 3] =
    [(APPLICATIONS, "Applications"), (OPERATORS, "Operators"), (GOVERNANCE, "Governance")];

#[test]
fn the_api_reference_is_current() -> anyhow::Result<()> {
    let reference = Reference::new()?;
    let mut index = "\n| Audience | Services |\n|---|---|\n".to_owned();
    for (page, audience) in AUDIENCES {
        let services: Vec<_> = reference.services().filter(|service| page_of(service) == page).collect();
        let link = |service: &ServiceDescriptor| {
            format!("[{}]({page}#{}-service)", service.name(), service.name().to_lowercase())
        };
        writeln!(index, "| [{audience}]({page}) | {} |", services.iter().map(link).collect::<Vec<_>>().join(", "))?;
        let mut body = format!(
            "\nA method's [class]({INDEX}#methodclass) says how a call may be repeated. {SEE_ALSO}\n\n## Services\n"
        );
        for service in &services {
            body += &reference.service(page, service)?;
        }
        body += &reference.types(page)?;
        compare(page, &format!("API reference: {}", audience.to_lowercase()), SOURCE, &body)?;
    }
    index += "\nA node refuses a request with a field or an enum value that it does not know. The rest of this page has the \
              types that\nseveral audiences use.\n";
    compare(INDEX, "API reference: `portcullis.v1`", SOURCE, &(index + &reference.types(INDEX)?))
}

fn page_of(service: &ServiceDescriptor) -> &'static str {
    match service.name() {
        "Authorization"
        | "ContextualAuthorization"
        | "Grants"
        | "Lookups"
        | "Relationships"
        | "Roles"
        | "Routes"
        | "Schemas"
        | "Watch" => APPLICATIONS,
        "Backups" | "Cluster" | "Credentials" | "Shards" | "Tenants" => OPERATORS,
        _ => GOVERNANCE,
    }
}

struct Reference {
    pool: DescriptorPool,
    /// The pages whose methods use each message and enum.
    users: BTreeMap<String, BTreeSet<&'static str>>,
}

impl Reference {
    fn new() -> anyhow::Result<Self> {
        let mut reference =
            Self { pool: DescriptorPool::decode(portcullis_wire::DESCRIPTORS)?, users: BTreeMap::new() };
        for service in reference.services().collect::<Vec<_>>() {
            for message in service.methods().flat_map(|method| [method.input(), method.output()]) {
                reference.add_user(&Kind::Message(message), page_of(&service));
            }
        }
        Ok(reference)
    }

    fn add_user(&mut self, kind: &Kind, page: &'static str) {
        let Some(name) = full_name(kind) else { return };
        if self.users.entry(name.to_owned()).or_default().insert(page)
            && let Kind::Message(message) = kind
        {
            for field in message.fields() {
                self.add_user(&field.kind(), page);
            }
        }
    }

    fn services(&self) -> impl Iterator<Item = ServiceDescriptor> {
        self.pool.services().filter(|service| service.full_name().starts_with(PACKAGE))
    }

    /// Returns the page that describes a type.
    fn home(&self, name: &str) -> &'static str {
        self.users.get(name).filter(|pages| pages.len() == 1).and_then(|pages| pages.first().copied()).unwrap_or(INDEX)
    }

    fn service(&self, page: &str, service: &ServiceDescriptor) -> anyhow::Result<String> {
        let file = service.parent_file();
        let mut text = format!("\n### {} service\n\n{}\n\n", service.name(), comment(&file, service.path()));
        text += "| Request | Response | Class | Meaning |\n|---|---|---|---|\n";
        let stream = |streams: bool| if streams { "stream " } else { "" };
        for method in service.methods() {
            writeln!(
                text,
                "| `{}`: {}{} | {}{} | {} | {} |",
                method.name(),
                stream(method.is_client_streaming()),
                self.link(page, method.input().full_name()),
                stream(method.is_server_streaming()),
                self.link(page, method.output().full_name()),
                class(&method),
                comment(&file, method.path()),
            )?;
        }
        Ok(text)
    }

    /// Returns the sections of a page's messages and enums.
    fn types(&self, page: &str) -> anyhow::Result<String> {
        let own = |name: &str| name.strip_prefix(PACKAGE).filter(|_| self.home(name) == page).map(str::to_owned);
        let mut text = "\n## Messages\n".to_owned();
        for message in self.pool.all_messages() {
            let (Some(name), file) = (own(message.full_name()), message.parent_file()) else { continue };
            write!(text, "\n### {name}\n\n{}\n", comment(&file, message.path()))?;
            text += if message.fields().len() == 0 { "" } else { "\n| Field | Type | Meaning |\n|---|---|---|\n" };
            for field in message.fields() {
                let meaning = comment(&file, field.path());
                writeln!(text, "| `{}` | {} | {meaning}{} |", field.name(), self.type_of(page, &field), since(&field))?;
            }
        }
        text += "\n## Enums\n";
        for values in self.pool.all_enums() {
            let (Some(name), file) = (own(values.full_name()), values.parent_file()) else { continue };
            write!(text, "\n### {name}\n\n{}\n\n| Value | Meaning |\n|---|---|\n", comment(&file, values.path()))?;
            for value in values.values() {
                writeln!(text, "| `{}` | {} |", value.name(), comment(&file, value.path()))?;
            }
        }
        Ok(text)
    }

    fn type_of(&self, page: &str, field: &FieldDescriptor) -> String {
        let kind = field.kind();
        let name = full_name(&kind).map_or_else(|| format!("{kind:?}"), |name| self.link(page, name));
        match field.containing_oneof() {
            Some(oneof) if oneof.is_synthetic() => format!("optional {name}"),
            Some(oneof) => format!("{name}, one of `{}`", oneof.name()),
            None if field.is_list() => format!("repeated {name}"),
            None => name,
        }
    }

    fn link(&self, from: &str, full_name: &str) -> String {
        let Some(name) = full_name.strip_prefix(PACKAGE) else { return full_name.to_owned() };
        let page = Some(self.home(full_name)).filter(|page| *page != from).unwrap_or_default();
        format!("[{name}]({page}#{})", name.to_lowercase().replace('.', ""))
    }
}

fn full_name(kind: &Kind) -> Option<&str> {
    match kind {
        Kind::Message(message) => Some(message.full_name()),
        Kind::Enum(values) => Some(values.full_name()),
        _ => None,
    }
}

fn class(method: &MethodDescriptor) -> String {
    class_of(method).as_str_name().trim_start_matches("METHOD_CLASS_").replace('_', " ").to_lowercase()
}

fn since(field: &FieldDescriptor) -> String {
    let options = field.options();
    let version = options.extensions().find(|(option, _)| option.name() == "since").and_then(|(_, it)| it.as_u32());
    version.map_or_default(|version| format!(" Needs nodes that support cluster version {version}."))
}

/// Returns the comment before a definition, on one line.
fn comment(file: &FileDescriptor, path: &[i32]) -> String {
    let locations = file.file_descriptor_proto().source_code_info.iter().flat_map(|info| &info.location);
    let comments = locations
        .filter(|location| location.path == path)
        .flat_map(|location| location.leading_comments().split_whitespace());
    comments.collect::<Vec<_>>().join(" ").replace('|', "\\|")
}
