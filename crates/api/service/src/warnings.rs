//! Warnings about bans, roles, grants and locks that do not follow a tenant's schema.

mod stored;
pub mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use portcullis_model::{LockTarget, Object, PermissionPattern, Subject, TypeName};
use portcullis_schema::{Hierarchy, Link, Schema};
use portcullis_wire::v1;

/// The maximum number of warnings of each kind.
const WARNINGS_MAX: usize = 20;
/// The most roles whose grants are listed one by one. With more heirs, a page of all grants is the sample.
const ROLES_LISTED_MAX: usize = 20;
/// The time that the reads for one change may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// How the warning about a failed read begins.
pub const SEARCH_FAILED: &str = "cannot tell whether grants and locks follow the schema";

/// The result of a read, or why it failed.
pub type Read<'a, T> = BoxFuture<'a, Result<T, String>>;

/// The data of one tenant. Requests leave the tenant's name to the implementation.
pub trait Tenant: Sync {
    /// A missing role gives an empty response, because an entitlement outlives its role.
    fn role(&self, request: v1::GetRoleRequest) -> Read<'_, v1::GetRoleResponse>;
    fn roles(&self, request: v1::ListRolesRequest) -> Read<'_, v1::ListRolesResponse>;
    fn entitlements(&self, request: v1::ListEntitlementsRequest) -> Read<'_, v1::ListEntitlementsResponse>;
    fn grants(&self, request: v1::ListGrantsRequest) -> Read<'_, v1::ListGrantsResponse>;
    fn locks(&self, request: v1::ListLocksRequest) -> Read<'_, v1::ListLocksResponse>;
}

/// What was written, or is about to be.
#[derive(Clone, Copy)]
pub enum Change<'a> {
    Role(&'a v1::Role),
    Grants(&'a [Granted]),
    /// A lock, by its target.
    Lock(&'a str),
    /// A schema, with the one that it replaces.
    Schema(Option<&'a Schema>),
    /// A schema that has already been added, with its roles and entitlements.
    Configuration,
}

/// A grant or an entitlement.
pub struct Granted {
    pub role: String,
    pub scope: String,
    /// Those who hold it, or may request it.
    pub subjects: Vec<String>,
}

impl From<v1::Grant> for Granted {
    fn from(grant: v1::Grant) -> Self {
        Self { role: grant.role, scope: grant.scope, subjects: vec![grant.subject] }
    }
}

impl From<v1::Entitlement> for Granted {
    fn from(entitlement: v1::Entitlement) -> Self {
        Self { role: entitlement.role, scope: entitlement.scope, subjects: entitlement.who }
    }
}

/// Collects the warnings under one schema.
pub struct Warnings<'a> {
    schema: &'a Schema,
    hierarchy: Hierarchy<'a>,
    roles: BTreeMap<String, v1::Role>,
    /// The remedy is in the schema, so one role is enough as an example for each permission.
    seen_patterns: BTreeSet<PermissionPattern>,
    seen_scopes: BTreeSet<(String, TypeName)>,
    of_bans: Vec<String>,
    of_roles: Vec<String>,
    /// By the missing name.
    of_names: BTreeMap<String, String>,
    /// By their remedies, for the same reason.
    of_scopes: BTreeMap<String, String>,
    others: Vec<String>,
}

impl<'a> Warnings<'a> {
    pub fn new(schema: &'a Schema) -> Self {
        Self {
            schema,
            hierarchy: Hierarchy::new(schema),
            roles: BTreeMap::new(),
            seen_patterns: BTreeSet::new(),
            seen_scopes: BTreeSet::new(),
            of_bans: Vec::new(),
            of_roles: Vec::new(),
            of_names: BTreeMap::new(),
            of_scopes: BTreeMap::new(),
            others: Vec::new(),
        }
    }

    /// Examines the stored data that a change bears on, and returns all warnings.
    pub async fn about(mut self, tenant: &dyn Tenant, change: Change<'_>) -> Vec<String> {
        let read = tokio::time::timeout(TIMEOUT, Box::pin(self.read(tenant, change))).await;
        if let Err(why) = read.unwrap_or_else(|_| Err("the search took too long".to_owned())) {
            self.others.push(format!("{SEARCH_FAILED}: {why}"));
        }
        self.finish()
    }

    /// Examines the bans of the schema, which replaces `old`. This comes before any role is added.
    pub fn add_schema(&mut self, old: Option<&Schema>) {
        self.of_bans = self.schema.ineffective_bans(old);
        // The node refuses a role's use of these. The usual advice, to declare the permission, would lift its ban.
        let dropped = old.into_iter().flat_map(|old| old.dropped_restrictions(self.schema));
        self.seen_patterns.extend(dropped.map(|(permission, _)| PermissionPattern::One(permission)));
    }

    /// Examines a subject or a scope. `place` says what names it, such as "a grant".
    pub fn add_name(&mut self, place: &str, name: &str) {
        let (object_type, relation) = match name.parse() {
            Ok(Subject::Object(object)) => (object.object_type, None),
            Ok(Subject::Userset { object, relation }) => (object.object_type, Some(relation)),
            Ok(Subject::Wildcard(object_type)) => (object_type, None),
            Err(_) => return,
        };
        let missing = match (self.schema.definition(&object_type), relation) {
            // A lock may name the key of a caller, which is no part of any model.
            (None, _) if object_type.as_str() != "api_key" => format!("type `{object_type}`"),
            (Some(definition), Some(relation)) if definition.member(relation.as_str()).is_none() => {
                format!("`{object_type}#{relation}`")
            }
            _ => return,
        };
        let warning =
            format!("{place} names `{name}`, but the schema has no {missing}: correct the name, or define it");
        self.of_names.entry(missing).or_insert(warning);
    }

    /// Examines a role's own permissions.
    pub fn add_role(&mut self, role: v1::Role) {
        for pattern in patterns(&role) {
            if self.seen_patterns.insert(pattern.clone()) {
                let bypassed = self.schema.bypassed_by(&pattern).map(|bypass| bypass.to_string());
                let texts = bypassed.chain(unknown(self.schema, &pattern)).take(WARNINGS_MAX + 1 - self.of_roles.len());
                self.of_roles.extend(texts.map(|text| format!("role `{}`: {text}", role.id)));
            }
        }
        self.roles.insert(role.id.clone(), role);
    }

    /// Examines a grant or an entitlement. Its role and the inherited ones must have been added.
    pub fn add_grant(&mut self, role: &str, scope: &Object) {
        if !self.seen_scopes.insert((role.to_owned(), scope.object_type.clone())) {
            return;
        }
        let mut permissions = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut waiting = vec![role];
        while let Some(id) = waiting.pop() {
            if let Some(role) = self.roles.get(id).filter(|_| seen.insert(id)) {
                permissions.extend(patterns(role));
                waiting.extend(role.inherits.iter().map(String::as_str));
            }
        }
        for (pattern, gaps) in self.hierarchy.missed(&permissions, &scope.object_type) {
            let names: Vec<String> = gaps.iter().map(|gap| format!("`{}#{}`", gap.child, gap.relation)).collect();
            let problem = format!(
                "role `{role}` on `{scope}` does not give `{pattern}` below it, because grants do not follow {}",
                names.join(" or ")
            );
            self.of_scopes.entry(remedy(self.schema, &self.hierarchy, &gaps)).or_insert(problem);
        }
    }

    /// Examines a lock's target.
    pub fn add_lock(&mut self, target: &LockTarget) {
        self.add_name("a lock", &target.to_string());
        let Subject::Object(target) = target.as_subject() else { return };
        let below = self.hierarchy.below(&target.object_type);
        let is_next = |link: &&Link<'_>| link.is_gap && below.get(link.container).is_some_and(Vec::is_empty);
        // Where a type already nests in itself, another such link may well lead down, as `child` does.
        let nests = |of: &TypeName| self.hierarchy.links_to(of).iter().any(|link| !link.is_gap && link.child == of);
        let may_lead_down = |link: &Link<'_>| link.child == link.container && nests(link.child);
        if let Some(gap) = self.hierarchy.links().iter().filter(is_next).find(|link| !may_lead_down(link)) {
            self.others.push(format!(
                "the lock on `{target}` stops what is inherited through `{}#{}`, but not a `{0}`'s own relationships and grants: {}",
                gap.child,
                gap.relation,
                remedy(self.schema, &self.hierarchy, &[*gap])
            ));
        }
    }

    pub fn finish(self) -> Vec<String> {
        let of_scopes = self.of_scopes.into_iter().map(|(remedy, problem)| format!("{problem}: {remedy}")).collect();
        let mut lists = [self.of_bans, self.of_roles, of_scopes, self.of_names.into_values().collect(), self.others];
        for list in lists.iter_mut().filter(|list| list.len() > WARNINGS_MAX) {
            list.truncate(WARNINGS_MAX);
            list.push("further warnings of this kind are left out".to_owned());
        }
        lists.into_iter().flatten().collect()
    }

    async fn read(&mut self, tenant: &dyn Tenant, change: Change<'_>) -> Result<(), String> {
        let has_gaps = self.hierarchy.links().iter().any(|link| link.is_gap);
        match change {
            Change::Role(role) => {
                self.add_role(role.clone());
                if has_gaps {
                    self.read_uses(tenant, role).await?;
                }
            }
            Change::Schema(old) => {
                self.add_schema(old);
                for role in all_roles(tenant).await? {
                    self.add_role(role);
                }
                for entitlement in tenant.entitlements(v1::ListEntitlementsRequest::default()).await?.entitlements {
                    for name in entitlement.who.iter().chain([&entitlement.scope]) {
                        self.add_name(&format!("entitlement `{}`", entitlement.id), name);
                    }
                    self.read_grant(tenant, &entitlement.into()).await?;
                }
                self.read_locks_and_grants(tenant).await?;
            }
            Change::Grants(grants) => {
                for granted in grants {
                    self.read_grant(tenant, granted).await?;
                }
            }
            Change::Lock(target) => self.add_lock(&parse(target)?),
            Change::Configuration => self.read_locks_and_grants(tenant).await?,
        }
        Ok(())
    }

    /// Examines a page of the entitlements, and of the grants of a role and of its heirs.
    async fn read_uses(&mut self, tenant: &dyn Tenant, role: &v1::Role) -> Result<(), String> {
        for stored in all_roles(tenant).await? {
            // The changed role may not be stored yet.
            self.roles.entry(stored.id.clone()).or_insert(stored);
        }
        let affected = self.with_heirs(&role.id);
        let filters: Vec<&str> = if affected.len() <= ROLES_LISTED_MAX {
            affected.iter().map(String::as_str).collect()
        } else {
            vec![role.id.as_str(), ""]
        };
        for id in filters {
            let filter = (!id.is_empty()).then(|| v1::GrantFilter { role: id.to_owned(), ..Default::default() });
            let page = tenant.grants(v1::ListGrantsRequest { filter, active_only: true, ..Default::default() }).await?;
            for grant in page.grants.iter().filter(|grant| affected.contains(&grant.role)) {
                self.add_grant(&grant.role, &parse(&grant.scope)?);
            }
        }
        for entitlement in tenant.entitlements(v1::ListEntitlementsRequest::default()).await?.entitlements {
            if affected.contains(&entitlement.role) {
                self.add_grant(&entitlement.role, &parse(&entitlement.scope)?);
            }
        }
        Ok(())
    }

    /// Returns a role and those that inherit from it, directly or not.
    fn with_heirs(&self, id: &str) -> BTreeSet<String> {
        let mut found = BTreeSet::from([id.to_owned()]);
        loop {
            let before = found.len();
            for role in self.roles.values() {
                if role.inherits.iter().any(|base| found.contains(base)) {
                    found.insert(role.id.clone());
                }
            }
            if found.len() == before {
                return found;
            }
        }
    }

    /// A tenant may have very many locks and grants, of which a page is a sample.
    async fn read_locks_and_grants(&mut self, tenant: &dyn Tenant) -> Result<(), String> {
        for lock in tenant.locks(v1::ListLocksRequest::default()).await?.locks {
            self.add_lock(&parse(&lock.target)?);
        }
        for grant in tenant.grants(v1::ListGrantsRequest { active_only: true, ..Default::default() }).await?.grants {
            self.read_grant(tenant, &grant.into()).await?;
        }
        Ok(())
    }

    async fn read_grant(
        &mut self,
        tenant: &dyn Tenant,
        Granted { role, scope, subjects }: &Granted,
    ) -> Result<(), String> {
        for name in subjects.iter().chain([scope]) {
            self.add_name(&format!("a grant or an entitlement of role `{role}`"), name);
        }
        if self.hierarchy.links().iter().any(|link| link.is_gap) {
            self.read_roles(tenant, vec![role.clone()]).await?;
            self.add_grant(role, &parse(scope)?);
        }
        Ok(())
    }

    async fn read_roles(&mut self, tenant: &dyn Tenant, mut waiting: Vec<String>) -> Result<(), String> {
        while let Some(id) = waiting.pop() {
            if self.roles.contains_key(&id) {
                continue;
            }
            let request = v1::GetRoleRequest { id: id.clone(), ..Default::default() };
            let role = tenant.role(request).await?.role.unwrap_or_default();
            waiting.extend(role.inherits.iter().cloned());
            self.roles.insert(id, role);
        }
        Ok(())
    }
}

async fn all_roles(tenant: &dyn Tenant) -> Result<Vec<v1::Role>, String> {
    let mut request = v1::ListRolesRequest::default();
    let mut roles = Vec::new();
    loop {
        let page = tenant.roles(request.clone()).await?;
        roles.extend(page.roles);
        if page.next_page_token.is_empty() {
            return Ok(roles);
        }
        request.page_token = page.next_page_token;
    }
}

/// Says how to close gaps. Only the author knows whether an arrow leads to a container, or to something like a role binding.
fn remedy(schema: &Schema, hierarchy: &Hierarchy<'_>, gaps: &[Link<'_>]) -> String {
    let condition = if gaps.len() == 1 { "if that is a container" } else { "if those are containers" };
    let mut lines = gaps.iter().map(|gap| hierarchy.remedy(gap)).collect::<Vec<_>>().join("; ");
    if schema.is_model() {
        // A line of the model needs the model's spelling of names such as `asset-category`.
        let spell = |word: &str| word.split('`').map(portcullis_openfga::name::unescape).collect::<Vec<_>>().join("`");
        lines = lines.split(' ').map(spell).collect::<Vec<_>>().join(" ");
    }
    format!("{condition}, {lines}")
}

fn parse<T: std::str::FromStr<Err: ToString>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}

fn patterns(role: &v1::Role) -> impl Iterator<Item = PermissionPattern> {
    role.permissions.iter().filter_map(|text| text.parse().ok())
}

/// A role may add a permission to those of the schema, but a misspelt one gives no access that is ever checked.
fn unknown(schema: &Schema, pattern: &PermissionPattern) -> Option<String> {
    let object_type = pattern.object_type();
    match (schema.definition(object_type), pattern) {
        (None, _) => Some(format!("the schema has no type `{object_type}`: check the spelling of `{pattern}`")),
        (Some(definition), PermissionPattern::One(one)) if definition.member(one.name.as_str()).is_none() => {
            let remedy = if schema.is_model() {
                "define it in the model".to_owned()
            } else {
                format!("declare it with `permission {} = granted`", one.name)
            };
            Some(format!("the schema has no `{pattern}`: correct the name, or {remedy}"))
        }
        (Some(_), _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Warnings, v1};

    #[test]
    fn a_model_gets_its_own_syntax_and_spelling() {
        let schema = portcullis_schema::compile(
            "use openfga definition user {} definition org { relation admin: user }
             definition doc { relation x__my_1org: org relation banned: user permission view = x__my_1org->admin - banned }",
        )
        .unwrap();
        let mut warnings = Warnings::new(&schema);
        warnings.add_role(v1::Role { id: "reader".into(), permissions: vec!["doc#view".into()], ..Default::default() });
        warnings.add_grant("reader", &"org:acme".parse().unwrap());
        let found = warnings.finish();
        assert!(found.len() == 1 && found[0].contains("`define portcullis_parent: my-org`"), "{found:?}");
    }
}
