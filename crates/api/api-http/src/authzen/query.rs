//! The body of an AuthZEN request, and its mapping to objects, permissions and a caveat context.
//!
//! Unknown fields are ignored, as the specification requires. That includes the fields of other endpoints.

use std::marker::PhantomData;
use std::ops::Deref;

use portcullis_model::{ObjectKey, PermissionName, TypeName};
use portcullis_wire::{self as wire, FieldError, v1};
use serde::de::value::MapAccessDeserializer;
use serde::de::{DeserializeOwned, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use crate::body;
use crate::failure::Failure;

type Properties = Map<String, Value>;

/// A request. `A` is the type of its action.
#[derive(Debug, Deserialize)]
pub(super) struct Query<A = Object<Action>> {
    subject: Option<Object<Entity>>,
    action: Option<A>,
    resource: Option<Object<Entity>>,
    context: Option<Properties>,
    /// This and the following fields are parsed only by the endpoints that have them.
    #[serde(default)]
    evaluations: Value,
    #[serde(default)]
    options: Value,
    #[serde(default)]
    page: Value,
}

/// A struct that must be a JSON object. Serde would also read it from an array.
#[derive(Debug, Serialize)]
pub(super) struct Object<T>(T);

#[derive(Debug, Deserialize, Serialize)]
struct Entity {
    #[serde(rename = "type")]
    kind: String,
    id: Option<String>,
    properties: Option<Properties>,
}

#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Action {
    name: String,
    properties: Option<Properties>,
}

#[derive(Debug, Deserialize)]
struct Options {
    evaluations_semantic: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Semantic {
    ExecuteAll,
    DenyOnFirstDeny,
    PermitOnFirstPermit,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct PageRequest {
    pub(super) token: Option<String>,
    /// The name of `token` in drafts of the specification.
    #[serde(default)]
    pub(super) next_token: Value,
    pub(super) limit: Option<u64>,
}

/// Why a query cannot be evaluated.
#[derive(Debug)]
pub(super) enum Problem {
    /// It does not follow the specification.
    Malformed(FieldError),
    /// It has a name that nothing here can have, so no access follows from it.
    Unknown(FieldError),
}

/// The parts of one evaluation or search.
#[derive(Clone, Copy)]
pub(super) struct Parts<'a> {
    subject: Option<&'a Entity>,
    action: Option<&'a Action>,
    resource: Option<&'a Entity>,
    context: Option<&'a Properties>,
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Fields<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
            type Value = T;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<M: MapAccess<'de>>(self, map: M) -> Result<T, M::Error> {
                T::deserialize(MapAccessDeserializer::new(map))
            }
        }
        deserializer.deserialize_map(Fields(PhantomData)).map(Self)
    }
}

impl<T> Deref for Object<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl Query {
    pub(super) fn parse(body: &[u8]) -> Result<Self, Failure> {
        parse(body)
    }

    /// Parses a search for actions, which has no action.
    pub(super) fn parse_without_action(body: &[u8]) -> Result<Self, Failure> {
        let Query::<IgnoredAny> { subject, resource, context, evaluations, options, page, .. } = parse(body)?;
        Ok(Self { subject, action: None, resource, context, evaluations, options, page })
    }

    /// Parses one evaluation of a batch, so that a malformed one fails alone.
    pub(super) fn of_evaluation(evaluation: &Value) -> Result<Self, Problem> {
        field("evaluation", evaluation)
    }

    pub(super) fn evaluations(&self) -> Result<&[Value], Problem> {
        match &self.evaluations {
            Value::Null => Ok(&[]),
            Value::Array(evaluations) => Ok(evaluations),
            _ => Err(Problem::Malformed(FieldError::new("evaluations", "give an array"))),
        }
    }

    pub(super) fn semantic(&self) -> Result<Semantic, Problem> {
        let options = (!self.options.is_null()).then(|| field::<Options>("options", &self.options)).transpose()?;
        match options.and_then(|options| options.evaluations_semantic).as_deref() {
            None | Some("execute_all") => Ok(Semantic::ExecuteAll),
            Some("deny_on_first_deny") => Ok(Semantic::DenyOnFirstDeny),
            Some("permit_on_first_permit") => Ok(Semantic::PermitOnFirstPermit),
            Some(_) => {
                let remedy = "give `execute_all`, `deny_on_first_deny` or `permit_on_first_permit`";
                Err(Problem::Malformed(FieldError::new("options.evaluations_semantic", remedy)))
            }
        }
    }

    pub(super) fn page(&self) -> Result<PageRequest, Problem> {
        if self.page.is_null() { Ok(PageRequest::default()) } else { field("page", &self.page) }
    }

    /// Returns the parts of this query. Each one that is absent comes whole from `defaults`.
    pub(super) fn or<'a>(&'a self, defaults: &'a Self) -> Parts<'a> {
        Parts {
            subject: self.subject.as_deref().or(defaults.subject.as_deref()),
            action: self.action.as_deref().or(defaults.action.as_deref()),
            resource: self.resource.as_deref().or(defaults.resource.as_deref()),
            context: self.context.as_ref().or(defaults.context.as_ref()),
        }
    }

    /// Returns the size of the parts that evaluations inherit.
    pub(super) fn default_bytes(&self) -> usize {
        serde_json::to_vec(&(&self.subject, &self.action, &self.resource, &self.context)).map_or(0, |text| text.len())
    }

    pub(super) fn parts(&self) -> Parts<'_> {
        self.or(self)
    }
}

impl Parts<'_> {
    pub(super) fn item(self) -> Result<v1::CheckItem, Problem> {
        let [subject, permission, resource, context] =
            all([self.subject(), self.permission(), self.resource(), self.context()])?;
        Ok(v1::CheckItem { subject, permission, resource, context })
    }

    pub(super) fn subject(self) -> Result<String, Problem> {
        object("subject", self.subject)
    }

    pub(super) fn resource(self) -> Result<String, Problem> {
        object("resource", self.resource)
    }

    pub(super) fn subject_type(self) -> Result<String, Problem> {
        object_type("subject", self.subject)
    }

    pub(super) fn resource_type(self) -> Result<String, Problem> {
        object_type("resource", self.resource)
    }

    /// Returns the action's name in lower case and with `_` for `/`, so that an HTTP or MCP method can be a permission.
    pub(super) fn permission(self) -> Result<String, Problem> {
        let name = self.action.ok_or_else(|| missing("action"))?.name.to_ascii_lowercase().replace('/', "_");
        wire::field::<PermissionName>("action.name", &name).map_err(Problem::Unknown)?;
        Ok(name)
    }

    /// Returns the caveat context: the request's context, and one parameter for each part that has properties.
    pub(super) fn context(self) -> Result<String, Problem> {
        let mut context = self.context.cloned().unwrap_or_default();
        for (name, properties) in [
            ("subject_properties", self.subject.and_then(|subject| subject.properties.as_ref())),
            ("action_properties", self.action.and_then(|action| action.properties.as_ref())),
            ("resource_properties", self.resource.and_then(|resource| resource.properties.as_ref())),
        ] {
            // An application may copy its user's input into the context, which must not pass for properties.
            if context.contains_key(name) {
                let problem = FieldError::new(format!("context.{name}"), "the name is reserved: use `properties`");
                return Err(Problem::Malformed(problem));
            }
            context.extend(properties.map(|properties| (name.to_owned(), Value::Object(properties.clone()))));
        }
        if context.is_empty() {
            return Ok(String::new());
        }
        let text = Value::Object(context).to_string();
        wire::context("context", &text).map_err(Problem::Malformed)?;
        Ok(text)
    }
}

impl Problem {
    pub(super) fn into_failure(self) -> Failure {
        let (Self::Malformed(problem) | Self::Unknown(problem)) = self;
        portcullis_service::error::field(problem).into()
    }
}

/// Returns all values, or else a problem: a malformed part before an unknown name.
pub(super) fn all<const N: usize>(parts: [Result<String, Problem>; N]) -> Result<[String; N], Problem> {
    let mut worst = None;
    let values = parts.map(|part| {
        part.unwrap_or_else(|problem| {
            if !matches!(worst, Some(Problem::Malformed(_))) {
                worst = Some(problem);
            }
            String::new()
        })
    });
    worst.map_or(Ok(values), Err)
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    body::check_nesting(body)?;
    // Tracking the path is slow, and only an error needs it.
    if let Ok(Ok(Object(query))) = str::from_utf8(body).map(serde_json::from_str) {
        return Ok(query);
    }
    let mut parser = serde_json::Deserializer::from_slice(body::json_text(body));
    let Object(query) = serde_path_to_error::deserialize(&mut parser).map_err(|problem| body::malformed(&problem))?;
    parser.end().map_err(|problem| portcullis_service::error::invalid("body", &problem.to_string()))?;
    Ok(query)
}

/// Parses the value of a field, which must be an object.
fn field<T: DeserializeOwned>(name: &str, value: &Value) -> Result<T, Problem> {
    serde_path_to_error::deserialize(value).map(|Object(fields)| fields).map_err(|problem| {
        let path = format!("{name}.{}", problem.path());
        Problem::Malformed(FieldError::new(path.trim_end_matches('.'), problem.inner()))
    })
}

fn object(field: &str, entity: Option<&Entity>) -> Result<String, Problem> {
    let id = entity.ok_or_else(|| missing(field))?.id.as_deref().filter(|id| !id.is_empty());
    let id = id.ok_or_else(|| missing(&format!("{field}.id")))?;
    let unknown = |problem| Problem::Unknown(FieldError::new(format!("{field}.id"), problem));
    Ok(format!("{}:{}", object_type(field, entity)?, ObjectKey::escape(id).map_err(unknown)?))
}

fn object_type(field: &str, entity: Option<&Entity>) -> Result<String, Problem> {
    let kind = &entity.ok_or_else(|| missing(field))?.kind;
    match TypeName::new(kind) {
        Ok(_) => Ok(kind.clone()),
        Err(problem) => Err(Problem::Unknown(FieldError::new(format!("{field}.type"), problem))),
    }
}

fn missing(field: &str) -> Problem {
    Problem::Malformed(FieldError::new(field, "a value is required"))
}
