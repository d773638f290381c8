//! Turns the options of `portcullis/v1/options.proto`, and the fields of the requests, into Rust constants.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;

use protox::prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, Value,
};

pub(crate) const PACKAGE: &str = "portcullis.v1";

/// Returns the source of an `rpc::NativeRequest` for each request, and of an `rpc::Layout` for each message in a request.
pub(crate) fn requests(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let mut requests = BTreeMap::new();
    let mut messages = BTreeMap::new();
    for service in pool.services().filter(|service| service.package_name() == PACKAGE) {
        for method in service.methods() {
            let source = request(&method)?;
            if requests.insert(method.input().name().to_owned(), source.clone()).is_some_and(|other| other != source) {
                return Err(format!("`{}` has other options than a method with the same request", method.name()).into());
            }
            collect(&method.input(), &mut messages);
        }
    }
    let mut source: String = requests.into_values().collect();
    for message in messages.values() {
        source += &layout(message);
    }
    Ok(source)
}

/// Returns the name of a message's `Layout`.
pub(crate) fn layout_name(full_name: &str) -> String {
    full_name.trim_start_matches('.').replace('.', "_").to_uppercase()
}

fn request(method: &MethodDescriptor) -> Result<String, Box<dyn Error>> {
    let (name, input, options) = (method.name(), method.input(), method.options());
    let class = match option(&options, "method_class").and_then(|class| class.as_enum_number()) {
        Some(1) => "Read",
        Some(2) => "RepeatableWrite",
        Some(3) => "Removal",
        Some(4) => "UnrepeatableWrite",
        _ => return Err(format!("`{name}` has no class: give it the option `(method_class)`").into()),
    };
    let is_decision = option(&options, "is_decision") == Some(Value::Bool(true));
    let is_endless = option(&options, "is_endless") == Some(Value::Bool(true));
    if is_decision && (class != "Read" || method.is_server_streaming()) {
        return Err(format!("`{name}` is not a unary read, so it cannot have `(is_decision)`").into());
    }
    // Clients choose the strict path from the one message that opens a call, and their watches never do.
    if (is_endless || method.is_client_streaming()) && has_recent_field(&input) {
        return Err(format!("clients cannot keep older nodes from ignoring a `(since)` field of `{name}`").into());
    }
    let mut source = format!("impl NativeRequest for crate::v1::{} {{\n", input.name());
    writeln!(source, "const CLASS: MethodClass = MethodClass::{class};")?;
    writeln!(source, "const IS_DECISION: bool = {is_decision};")?;
    let options = input.get_field_by_name("options").map(|field| field.kind());
    if matches!(options, Some(Kind::Message(message)) if message.name() == "WriteOptions") {
        source += "fn write_options(&mut self) -> Option<&mut crate::v1::WriteOptions> {\n";
        source += "Some(self.options.get_or_insert_default())\n}\n";
    }
    Ok(source + "}\n")
}

fn layout(message: &MessageDescriptor) -> String {
    let fields: Vec<String> = message.fields().map(|it| field(&it)).collect();
    format!(
        "static {}: Layout = Layout {{ name: {:?}, has_recent_field: {}, fields: &[{}] }};\n",
        layout_name(message.full_name()),
        message.full_name(),
        has_recent_field(message),
        fields.join(",\n"),
    )
}

fn field(field: &FieldDescriptor) -> String {
    let kind = match field.kind() {
        Kind::Message(message) => format!("Message(&{})", layout_name(message.full_name())),
        Kind::Enum(values) => {
            let numbers: Vec<i32> = values.values().map(|value| value.number()).collect();
            format!("Enum {{ name: {:?}, values: &{numbers:?} }}", values.full_name())
        }
        _ => "Scalar".to_owned(),
    };
    format!(
        "Field {{ number: {}, name: {:?}, is_repeated: {}, is_recent: {}, kind: Kind::{kind} }}",
        field.number(),
        field.name(),
        field.is_list(),
        is_recent(field),
    )
}

fn has_recent_field(message: &MessageDescriptor) -> bool {
    let mut messages = BTreeMap::new();
    collect(message, &mut messages);
    messages.values().any(|message| message.fields().any(|field| is_recent(&field)))
}

fn is_recent(field: &FieldDescriptor) -> bool {
    option(&field.options(), "since").is_some()
}

/// Adds a message and every message that it can contain.
fn collect(message: &MessageDescriptor, found: &mut BTreeMap<String, MessageDescriptor>) {
    if found.insert(message.full_name().to_owned(), message.clone()).is_some() {
        return;
    }
    for field in message.fields() {
        if let Kind::Message(inner) = field.kind() {
            collect(&inner, found);
        }
    }
}

pub(crate) fn option(options: &DynamicMessage, name: &str) -> Option<Value> {
    let found = options.extensions().find(|(extension, _)| extension.full_name() == format!("{PACKAGE}.{name}"));
    found.map(|(_, value)| value.clone())
}
