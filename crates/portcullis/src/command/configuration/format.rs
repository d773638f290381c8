//! The YAML format of configuration files. The doc comments are the descriptions in its JSON Schema.

mod json_schema;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::num::NonZeroU32;
use std::str::FromStr;

use anyhow::Context;
use portcullis_cli::values;
use portcullis_client::v1;
use portcullis_model::{
    EntitlementId, NarrowingPolicy, Object, PermissionPattern, RoleId, RouteId, RouteSpec, Schedule, SeparationId,
    SeparationKind, Step, Subject, limit,
};
use portcullis_wire as wire;
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Configuration;
use super::unmanaged::Prefix;
use crate::command::grants::wire_duration;
use crate::command::yaml;
use json_schema::Grammar;

/// Configuration of a Portcullis tenant, for `portcullis apply`.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[schemars(title = "Portcullis configuration")]
#[schemars(extend("not" = { "required": ["schema", "schemaFile"], "properties": { "schema": { "pattern": "\\S" } } }))]
pub(in crate::command) struct Document {
    /// The text of the schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(""))]
    pub(in crate::command) schema: Option<String>,
    /// The path of a file with the schema, relative to this file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::command) schema_file: Option<String>,
    /// The roles, by id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::command) roles: Roles,
    /// The entitlements, by id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::command) entitlements: Entitlements,
    /// The separation-of-duty rules, by id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::command) separations: Separations,
    /// The route rules of gateways, by id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::command) routes: Routes,
    /// Prefixes of ids, such as `custom/`. Such items are made at run time, and `--prune` spares them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(in crate::command) unmanaged: Unmanaged,
}

pub(in crate::command) type Roles = BTreeMap<Text<RoleId>, Role>;
pub(in crate::command) type Entitlements = BTreeMap<Text<EntitlementId>, Entitlement>;
pub(in crate::command) type Separations = BTreeMap<Text<SeparationId>, Separation>;
pub(in crate::command) type Routes = BTreeMap<Text<RouteId>, Route>;
pub(in crate::command) type Unmanaged = Vec<Text<Prefix>>;

/// A named set of permissions.
#[derive(Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(in crate::command) struct Role {
    /// Permissions such as `document#view` or `document#*`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    permissions: Vec<Text<PermissionPattern>>,
    /// The roles whose permissions it also gives.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    inherits: Vec<Text<RoleId>>,
    /// Whether the role applies only when it was requested under an entitlement.
    #[serde(skip_serializing_if = "is_default")]
    elevated_only: bool,
}

/// Who may request a role, for how long, and who must approve.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(in crate::command) struct Entitlement {
    /// The role that may be requested.
    role: Text<RoleId>,
    /// The object that the role applies to. A request may name a descendant instead.
    scope: Text<Object>,
    /// The subjects that may request the role, such as `group:oncall#member`.
    #[schemars(length(min = 1, max = limit::ENTITLEMENT_ENTRIES_MAX))]
    who: Vec<Text<Subject>>,
    /// Whether renewals are reviewed, approvals are revalidated, and a grant ends when its holder stops being eligible.
    #[serde(default, skip_serializing_if = "is_default")]
    strict: bool,
    /// Whether the role is granted at once, and its use is reviewed afterwards.
    #[serde(default, skip_serializing_if = "is_default")]
    emergency: bool,
    /// The shortest duration of a grant. Defaults to `1m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    min: Option<Text<Duration>>,
    /// The duration of a grant if the request gives none. Defaults to `15m`.
    #[serde(skip_serializing_if = "Option::is_none")]
    default: Option<Text<Duration>>,
    /// The longest duration of a grant. Defaults to `1h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    max: Option<Text<Duration>>,
    /// The longest duration including renewals. Defaults to `max`.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_total: Option<Text<Duration>>,
    /// The approval steps in order, such as `2 of group:leads#member or 1 of user:cto`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = limit::REVIEW_STEPS_MAX))]
    approve: Option<Vec<Text<Step>>>,
    /// A CEL condition under which a request is approved without review.
    #[serde(skip_serializing_if = "Option::is_none")]
    auto_approve_if: Option<String>,
    /// A CEL condition under which a request is denied.
    #[serde(skip_serializing_if = "Option::is_none")]
    deny_if: Option<String>,
    /// A CEL condition that must hold to submit a request.
    #[serde(skip_serializing_if = "Option::is_none")]
    require: Option<String>,
    /// The justification that a request must include: `none`, `text` or `ticket:REGEX`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern(r"^(none|text|ticket:[\s\S]+)$"))]
    justification: Option<String>,
    /// The time that a request may wait for reviews. Defaults to `1d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    request_ttl: Option<Text<Duration>>,
    /// The most subjects that may hold the role under this entitlement at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_holders: Option<NonZeroU32>,
    /// The time that a subject must wait before holding the role again.
    #[serde(skip_serializing_if = "Option::is_none")]
    cool_down: Option<Text<Duration>>,
    /// The most uses of one grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    max_uses: Option<NonZeroU32>,
    /// The time without a keepalive after which a grant ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_alive: Option<Text<Duration>>,
    /// The times at which the role may be held, such as `0 9 * * MON-FRI/8h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<Text<Schedule>>,
    /// What happens to live grants that a changed or deleted entitlement does not cover. Defaults to `keep`.
    #[serde(default, skip_serializing_if = "is_default")]
    on_narrow: OnNarrow,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum OnNarrow {
    #[default]
    Keep,
    Clamp,
    Revoke,
}

/// A limit on how many roles of a set one subject may hold.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::command) struct Separation {
    /// The roles to separate.
    #[schemars(length(min = 2, max = limit::SEPARATED_ROLES_MAX))]
    roles: Vec<Text<RoleId>>,
    /// The most of these roles that one subject may hold. Defaults to 1.
    max: Option<NonZeroU32>,
    /// `static` if all live grants conflict, and `dynamic` if only those that overlap in time do.
    kind: Kind,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Static,
    Dynamic,
}

/// A rule that maps the requests at a gateway to a permission.
#[derive(Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend(
    "if" = { "properties": { "permission": { "enum": ["@public", "@preflight"] } } },
    "then" = { "not": { "required": ["resource"] } },
    "else" = { "required": ["resource"] },
))]
pub(in crate::command) struct Route {
    /// A host name, or `*.` and a domain. By default any host.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(pattern(r"^(\*\.)?([A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*|\[[0-9A-Fa-f:.]+\])$"))]
    host: String,
    /// Methods such as `GET`, which includes `HEAD`. By default any method.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(inner(pattern("^[A-Za-z-]{1,32}$")))]
    methods: Option<Vec<String>>,
    /// A path template, such as `/documents/{id}`.
    #[schemars(pattern("^/"))]
    path: String,
    /// The permission to check, or `@public` or `@preflight`.
    #[schemars(pattern("^(@public|@preflight|[a-z][a-z0-9_]{0,63})$"))]
    permission: String,
    /// The resource to check, with variables of the path, such as `document:{id}`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(pattern("^[^:]+:."))]
    resource: String,
}

/// A value that is written as its text. It is parsed while the file is read, so that an error has a position.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::command) struct Text<T>(pub(in crate::command) T);

#[derive(Clone, Copy, Debug)]
struct Duration(std::time::Duration);

impl Document {
    pub(super) fn to_yaml(&self) -> anyhow::Result<String> {
        let text = serde_saphyr::to_string(self).context("cannot write YAML")?;
        if yaml::refuse_dropped_text(&text).is_ok() {
            return Ok(text);
        }
        // A long line was folded within a `//` comment.
        let mut options = serde_saphyr::SerializerOptions::default();
        options.prefer_block_scalars = false;
        serde_saphyr::to_string_with_options(self, options).context("cannot write YAML")
    }

    pub(super) fn json_schema() -> anyhow::Result<String> {
        let generator = schemars::generate::SchemaSettings::draft07().into_generator();
        let mut schema = generator.into_root_schema_for::<Self>();
        json_schema::match_loader(schema.ensure_object());
        Ok(serde_json::to_string_pretty(&schema)? + "\n")
    }

    /// Describes the empty lists that lift a restriction, as a template does whose variable is unset.
    pub(super) fn warnings(&self) -> Vec<String> {
        let entitlements = self.entitlements.iter().filter(|(_, one)| one.approve.as_ref().is_some_and(Vec::is_empty));
        let routes = self.routes.iter().filter(|(_, one)| one.methods.as_ref().is_some_and(Vec::is_empty));
        let entitlements = entitlements.map(|(id, _)| {
            format!("entitlement `{}`: `approve: []` means no approval: add a step, or remove the key", id.0)
        });
        let routes = routes.map(|(id, _)| {
            format!("route rule `{}`: `methods: []` means any method: add a method, or remove the key", id.0)
        });
        entitlements.chain(routes).collect()
    }
}

impl From<&Configuration> for Document {
    fn from(given: &Configuration) -> Self {
        fn each<'a, K: Clone + Ord, V, W: From<&'a V>>(items: &'a BTreeMap<K, V>) -> BTreeMap<Text<K>, W> {
            items.iter().map(|(id, item)| (Text(id.clone()), item.into())).collect()
        }
        Self {
            schema: given.schema.clone(),
            schema_file: None,
            roles: each(&given.roles),
            entitlements: each(&given.entitlements),
            separations: each(&given.separations),
            routes: each(&given.routes),
            unmanaged: texts(&given.unmanaged),
        }
    }
}

impl From<Role> for super::Role {
    fn from(Role { permissions, inherits, elevated_only }: Role) -> Self {
        Self { permissions: values(permissions), inherits: values(inherits), elevated_only }
    }
}

impl From<&super::Role> for Role {
    fn from(super::Role { permissions, inherits, elevated_only }: &super::Role) -> Self {
        Self { permissions: texts(permissions), inherits: texts(inherits), elevated_only: *elevated_only }
    }
}

impl Entitlement {
    /// Fills in the defaults of the API.
    pub(super) fn parse(self, id: &EntitlementId) -> anyhow::Result<super::Entitlement> {
        let duration = |given: Option<Text<Duration>>| given.map(|given| wire_duration(given.0.0)).transpose();
        let message = v1::Entitlement {
            id: id.to_string(),
            role: self.role.0.to_string(),
            scope: self.scope.0.to_string(),
            who: self.who.iter().map(|who| who.0.to_string()).collect(),
            min_duration: duration(self.min)?,
            default_duration: duration(self.default)?,
            max_duration: duration(self.max)?,
            max_total: duration(self.max_total)?,
            steps: self.approve.iter().flatten().map(|step| wire::wire_step(&step.0)).collect(),
            emergency: self.emergency,
            approve_if: self.auto_approve_if.unwrap_or_default(),
            deny_if: self.deny_if.unwrap_or_default(),
            require: self.require.unwrap_or_default(),
            justification: self.justification.unwrap_or_default(),
            request_ttl: duration(self.request_ttl)?,
            max_holders: self.max_holders.map_or(0, NonZeroU32::get),
            cool_down: duration(self.cool_down)?,
            max_uses: self.max_uses.map_or(0, NonZeroU32::get),
            keep_alive: duration(self.keep_alive)?,
            schedule: self.schedule.map_or_default(|schedule| schedule.0.to_string()),
            ..v1::Entitlement::default()
        };
        let (_, mut policy) = wire::entitlement(Some(&message))?;
        policy.narrowed = match self.on_narrow {
            OnNarrow::Keep => NarrowingPolicy::Keep,
            OnNarrow::Clamp => NarrowingPolicy::Clamp,
            OnNarrow::Revoke => NarrowingPolicy::Revoke,
        };
        Ok(super::Entitlement { policy, strict: self.strict })
    }
}

impl From<&super::Entitlement> for Entitlement {
    fn from(super::Entitlement { policy, strict }: &super::Entitlement) -> Self {
        let duration = |ms| Text(Duration(std::time::Duration::from_millis(ms)));
        Self {
            role: Text(policy.role.clone()),
            scope: Text(policy.scope.clone()),
            who: texts(&policy.who),
            strict: *strict,
            emergency: policy.emergency,
            min: Some(duration(policy.duration.least_ms)),
            default: Some(duration(policy.duration.usual_ms)),
            max: Some(duration(policy.duration.most_ms)),
            max_total: Some(duration(policy.total_ms)),
            approve: (!policy.steps.is_empty()).then(|| texts(&policy.steps)),
            auto_approve_if: policy.approve_if.clone(),
            deny_if: policy.deny_if.clone(),
            require: policy.require.clone(),
            justification: Some(policy.justification.to_string()),
            request_ttl: Some(duration(policy.request_ttl_ms)),
            max_holders: policy.holders_max.and_then(NonZeroU32::new),
            cool_down: (policy.cool_down_ms > 0).then(|| duration(policy.cool_down_ms)),
            max_uses: policy.uses_max.and_then(NonZeroU32::new),
            keep_alive: policy.keep_alive_ms.map(duration),
            schedule: policy.schedule.clone().map(Text),
            on_narrow: match policy.narrowed {
                NarrowingPolicy::Keep => OnNarrow::Keep,
                NarrowingPolicy::Clamp => OnNarrow::Clamp,
                NarrowingPolicy::Revoke => OnNarrow::Revoke,
            },
        }
    }
}

impl From<Separation> for super::Separation {
    fn from(Separation { roles, max, kind }: Separation) -> Self {
        let kind = match kind {
            Kind::Static => SeparationKind::Static,
            Kind::Dynamic => SeparationKind::Dynamic,
        };
        Self { roles: values(roles), max: max.map_or(1, NonZeroU32::get), kind }
    }
}

impl From<&super::Separation> for Separation {
    fn from(super::Separation { roles, max, kind }: &super::Separation) -> Self {
        let kind = match kind {
            SeparationKind::Static => Kind::Static,
            SeparationKind::Dynamic => Kind::Dynamic,
        };
        Self { roles: texts(roles), max: NonZeroU32::new(*max), kind }
    }
}

impl Route {
    pub(super) fn parse(self, id: &RouteId) -> anyhow::Result<portcullis_model::Route> {
        let Self { host, methods, path, permission, resource } = self;
        let methods = methods.unwrap_or_default();
        Ok(RouteSpec { id: id.to_string(), host, methods, path, permission, resource }.try_into()?)
    }
}

impl From<&portcullis_model::Route> for Route {
    fn from(route: &portcullis_model::Route) -> Self {
        let RouteSpec { host, methods, path, permission, resource, .. } = route.spec().clone();
        Self { host, methods: (!methods.is_empty()).then_some(methods), path, permission, resource }
    }
}

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for Text<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map(Self).map_err(serde::de::Error::custom)
    }
}

impl<T: Display> Serialize for Text<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0.to_string())
    }
}

impl<T: Grammar> JsonSchema for Text<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        String::schema_name()
    }

    fn json_schema(_: &mut SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "pattern": format!("^{}$", T::pattern()) })
    }
}

impl Grammar for Duration {
    fn pattern() -> String {
        // It is not zero, and has a unit.
        r"[\s\S]*[1-9][0-9.,\s]*[A-Za-zµ][\s\S]*".to_owned()
    }
}

impl FromStr for Duration {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        values::duration(text).map(Self)
    }
}

impl Display for Duration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Months and years would turn `90d` into `2months 29days 2h 52m 48s`.
        let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
        let ms = self.0.as_millis();
        let (unit, size) = units.into_iter().find(|(_, size)| ms.is_multiple_of(*size)).unwrap_or(("ms", 1));
        write!(f, "{}{unit}", ms / size)
    }
}

fn values<T, C: FromIterator<T>>(texts: Vec<Text<T>>) -> C {
    texts.into_iter().map(|text| text.0).collect()
}

fn texts<'a, T: Clone + 'a>(values: impl IntoIterator<Item = &'a T>) -> Vec<Text<T>> {
    values.into_iter().cloned().map(Text).collect()
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_json_schema_is_current() {
        let published = include_str!("../../../../../docs/reference/configuration.schema.json");
        let remedy = "copy the file that `portcullis config-export DIR` writes to docs/reference";
        assert_eq!(Document::json_schema().unwrap(), published, "{remedy}");
    }

    #[test]
    fn a_duration_is_read_back_as_it_was_written() {
        for (ms, text) in [(1, "1ms"), (1_500, "1500ms"), (90_000, "90s"), (5_400_000, "90m"), (7_776_000_000, "90d")] {
            let duration = Duration(std::time::Duration::from_millis(ms));
            assert_eq!(duration.to_string(), text);
            assert_eq!(text.parse::<Duration>().unwrap().0, duration.0);
        }
    }
}
