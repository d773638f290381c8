//! Resources and lists as they are sent.

use portcullis_model::Timestamp;
use serde_json::{Value, json};

use crate::schema::PORTCULLIS;
use crate::{Document, Kind, Object, Projection};

/// A user or a group with the attributes that the server sets.
#[derive(Clone, Debug)]
pub struct Resource {
    pub id: String,
    /// The subject that it is in Portcullis.
    pub subject: String,
    /// The attributes that a client has set.
    pub document: Document,
    /// When it was created.
    pub created: Timestamp,
    /// When it was last changed.
    pub modified: Timestamp,
    /// The IDs and names of a user's groups.
    pub groups: Vec<(String, String)>,
}

/// A member of a group: its kind and its ID.
pub type Reference = (Kind, String);

impl Resource {
    /// Returns its URL. `base` ends in `/scim/v2`.
    pub fn location(&self, base: &str) -> String {
        format!("{base}/{}s/{}", self.document.kind.name(), self.id)
    }

    /// Returns all its attributes, with these members, for a filter.
    pub fn to_object(&self, base: &str, members: &[Reference]) -> Object {
        let meta = json!({
            "resourceType": self.document.kind.name(),
            "created": self.created.to_string(),
            "lastModified": self.modified.to_string(),
            "location": self.location(base),
        });
        let mut object = self.document.fields.clone();
        let groups = self.groups.iter().map(|(id, name)| json!({"value": id, "display": name}));
        let added = [
            ("id", self.id.as_str().into()),
            ("meta", meta),
            (PORTCULLIS, json!({"subject": self.subject})),
            ("groups", groups.collect()),
            ("members", members.iter().map(|(kind, id)| json!({"value": id, "type": kind.name()})).collect()),
        ];
        object.extend(added.map(|(name, value): (&str, Value)| (name.to_owned(), value)));
        self.with_schemas(object)
    }

    /// Appends the JSON of the selected attributes. Members are written as text, because there may be a million.
    pub fn write(&self, base: &str, projection: &Projection, members: &[Reference], out: &mut String) {
        let kind = self.document.kind;
        let sample = [(Kind::User, String::new())];
        let mut object = projection.apply(kind, self.to_object(base, if kind == Kind::Group { &sample } else { &[] }));
        let shown = object.remove("members");
        out.push_str(&Value::Object(self.with_schemas(object)).to_string());
        let Some(shown) = shown else { return };
        let has_value = shown[0].get("value").is_some();
        let has_type = shown[0].get("type").is_some();
        out.pop();
        out.push_str(r#","members":["#);
        for (index, (kind, id)) in members.iter().enumerate() {
            out.push_str(if index == 0 { "{" } else { ",{" });
            if has_value {
                out.extend([r#""value":"#, &Value::from(id.as_str()).to_string(), if has_type { "," } else { "" }]);
            }
            if has_type {
                out.extend([r#""type":""#, kind.name(), "\""]);
            }
            out.push('}');
        }
        out.push_str("]}");
    }

    fn with_schemas(&self, mut object: Object) -> Object {
        let extensions = object.keys().map(String::as_str).filter(|name| name.contains(':'));
        let schemas: Value = std::iter::once(self.document.kind.schema()).chain(extensions).collect();
        object.insert("schemas".to_owned(), schemas);
        object
    }
}

/// Returns a list response. `resources` holds the JSON of `count` resources, separated by commas, the first of which is at the
/// position `first` among `total` results, counted from 0.
pub fn list(resources: &str, count: u64, first: u64, total: u64) -> String {
    let schema = "urn:ietf:params:scim:api:messages:2.0:ListResponse";
    let start = first + 1;
    format!(
        r#"{{"schemas":["{schema}"],"totalResults":{total},"startIndex":{start},"itemsPerPage":{count},"Resources":[{resources}]}}"#
    )
}
