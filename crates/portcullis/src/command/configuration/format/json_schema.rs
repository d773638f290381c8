//! Makes the JSON Schema accept the values that the loader does.

use portcullis_model::{
    EntitlementId, Object, PermissionPattern, RoleId, RouteId, Schedule, SeparationId, Step, Subject,
};
use serde_json::{Map, Value, json};

use crate::command::configuration::unmanaged::Prefix;

const SLUG: &str = "[A-Za-z0-9][A-Za-z0-9_./-]{0,127}";
const TYPE: &str = "[a-z][a-z0-9_]*(/[a-z][a-z0-9_]*)*";
const NAME: &str = "[a-z][a-z0-9_]{0,63}";
const KEY: &str = r"[^\s#*]{1,1024}";
/// The spellings of a boolean in YAML 1.1, which are strings to a validator of YAML 1.2.
const BOOLEAN: &str = "^([Tt][Rr][Uu][Ee]|[Ff][Aa][Ll][Ss][Ee]|[Yy]([Ee][Ss])?|[Nn][Oo]?|[Oo][Nn]|[Oo][Ff][Ff])$";

/// A value that is written as text.
pub(in crate::command) trait Grammar {
    /// Returns a regular expression that every valid text matches as a whole.
    fn pattern() -> String;
}

macro_rules! slugs {
    ($($id:ty),+) => {$(
        impl Grammar for $id {
            fn pattern() -> String {
                SLUG.to_owned()
            }
        }
    )+};
}

slugs!(RoleId, EntitlementId, SeparationId, RouteId, Prefix);

impl Grammar for Object {
    fn pattern() -> String {
        format!("{TYPE}:{KEY}")
    }
}

impl Grammar for Subject {
    fn pattern() -> String {
        format!(r"{TYPE}:(\*|{KEY}(#{NAME})?)")
    }
}

impl Grammar for PermissionPattern {
    fn pattern() -> String {
        format!(r"{TYPE}#(\*|{NAME})")
    }
}

impl Grammar for Step {
    fn pattern() -> String {
        let count = r"\+?0*[1-9][0-9]*";
        let alternative = format!(r"\s*{count}\s+of\s+{TYPE}:\S+(\s+deny\s+{count})?\s*");
        format!("{alternative}( or {alternative})*")
    }
}

impl Grammar for Schedule {
    fn pattern() -> String {
        r"\s*(\S+\s+){4}[\s\S]*/[\s\S]+".to_owned()
    }
}

/// Adjusts a generated schema and those within it. The loader refuses a key without a value, and reads a scalar by its text.
pub(super) fn match_loader(schema: &mut Map<String, Value>) {
    if let Some(Value::Array(types)) = schema.get("type")
        && let [only, null] = &types[..]
        && null == "null"
    {
        schema["type"] = only.clone();
    }
    let added = match schema.get("type").and_then(Value::as_str) {
        Some("string") if !schema.contains_key("pattern") && !schema.contains_key("enum") => {
            json!({ "type": ["string", "number", "boolean"], "pattern": r"\S" })
        }
        Some("string") if schema.get("pattern").is_some_and(|pattern| *pattern == format!("^{SLUG}$")) => {
            json!({ "type": ["string", "number", "boolean"] })
        }
        Some("boolean") => json!({ "type": ["boolean", "string"], "pattern": BOOLEAN }),
        Some("integer") => json!({ "type": ["integer", "string"], "pattern": "^[1-9][0-9]*$", "maximum": u32::MAX }),
        _ => json!({}),
    };
    schema.extend(added.as_object().cloned().unwrap_or_default());
    for (keyword, inner) in schema {
        let Some(inner) = inner.as_object_mut() else { continue };
        match keyword.as_str() {
            "items" => match_loader(inner),
            "properties" | "patternProperties" | "definitions" => {
                inner.values_mut().filter_map(Value::as_object_mut).for_each(match_loader);
            }
            _ => {}
        }
    }
}
