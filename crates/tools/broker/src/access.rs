//! Maps grants to the access that they give in one target.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use data_encoding::HEXLOWER;
use portcullis_client::v1;
use portcullis_model::{Object, RoleId, Subject, Timestamp, TypeName};
use sha2::{Digest, Sha256};

/// The placeholder for a subject's id in a user name.
const ID: &str = "{id}";
/// The lengths, in hexadecimal digits, of the parts of a [`Key`] and of an owner.
const GRANT_DIGITS: usize = 20;
const ACCESS_DIGITS: usize = 11;
const OWNER_DIGITS: usize = 12;

/// A grant that is in effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ActiveGrant {
    pub(crate) id: String,
    pub(crate) subject: String,
    pub(crate) role: String,
    pub(crate) scope: String,
    /// When it ends without a further keep-alive.
    pub(crate) end: Option<Timestamp>,
    /// When it ends without a renewal.
    pub(crate) agreed_end: Option<Timestamp>,
    /// Whether it came from an access request.
    pub(crate) is_elevated: bool,
    pub(crate) has_max_uses: bool,
}

/// The name of one piece of access in a target: `e` for elevated or `s` for standing, a hash of the owner and the grant,
/// and a hash of the user and what the user gets. It contains nothing that a user chose.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key(String);

/// What one rule gives for one grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Access {
    pub(crate) key: Key,
    pub(crate) grant: String,
    /// The holder's name in the target.
    pub(crate) user: String,
    /// See [`Rule::gives`].
    pub(crate) gives: String,
    /// See [`ActiveGrant::agreed_end`].
    pub(crate) end: Option<Timestamp>,
    pub(crate) has_max_uses: bool,
}

/// Selects the grants of a role on a scope.
#[derive(Clone, Debug)]
pub(crate) struct Rule {
    role: String,
    scope: String,
    /// What they give, in a form that only the target interprets.
    gives: String,
}

/// The rules of one target.
#[derive(Debug)]
pub(crate) struct Mapping {
    /// The target's id in the cluster.
    pub(crate) name: String,
    /// Marks what this broker creates: a hash of the tenant and the name.
    pub(crate) owner: String,
    /// User name templates by subject type. `None` accepts every subject under its own name.
    users: Option<BTreeMap<String, String>>,
    /// A user name may start with this only if its own template does.
    pub(crate) reserved_prefix: Option<&'static str>,
    rules: Vec<Rule>,
}

impl ActiveGrant {
    /// Returns `None` unless the grant is in effect.
    pub(crate) fn of(grant: &v1::Grant) -> Option<Self> {
        (grant.state() == v1::grant::State::Active).then(|| Self::in_any_state(grant))
    }

    pub(crate) fn in_any_state(grant: &v1::Grant) -> Self {
        let time = |time: &portcullis_wire::Timestamp| {
            Timestamp(time.seconds.saturating_mul(1_000).saturating_add(i64::from(time.nanos / 1_000_000)))
        };
        Self {
            id: grant.id.clone(),
            subject: grant.subject.clone(),
            role: grant.role.clone(),
            scope: grant.scope.clone(),
            end: grant.end.as_ref().map(time),
            agreed_end: grant.agreed_end.or(grant.end).as_ref().map(time),
            is_elevated: !grant.entitlement.is_empty(),
            has_max_uses: grant.uses_left.is_some(),
        }
    }
}

impl Key {
    pub(crate) const CHARS: usize = 1 + GRANT_DIGITS + ACCESS_DIGITS;

    /// Returns `None` for text that no broker wrote.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix(['e', 's'])?;
        let is_key =
            digits.len() == GRANT_DIGITS + ACCESS_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_key.then(|| Self(text.to_owned()))
    }

    pub(crate) fn is_elevated(&self) -> bool {
        self.0.starts_with('e')
    }

    /// Returns the part that equals [`access_hash`].
    pub(crate) fn access_hash(&self) -> &str {
        &self.0[1 + GRANT_DIGITS..]
    }

    /// Returns a key of the same kind and length that no grant has.
    pub(crate) fn zeroed(&self) -> Self {
        Self(format!("{}{}", &self.0[..1], "0".repeat(GRANT_DIGITS + ACCESS_DIGITS)))
    }

    /// Returns the key of an object that has lost its name. No grant wants it.
    pub(crate) fn of_renamed(owner: &str, grant: &str, name: &str) -> Self {
        Self(format!("s{}{}", grant_hash(owner, grant), hash(&[name], ACCESS_DIGITS)))
    }

    /// Returns the part that equals [`Mapping::grant_hash`].
    pub(crate) fn grant_hash(&self) -> &str {
        &self.0[1..=GRANT_DIGITS]
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Rule {
    pub(crate) fn new(role: &str, scope: &str, gives: String) -> anyhow::Result<Self> {
        let role = role.parse::<RoleId>().context("rules.role")?.to_string();
        Ok(Self { role, scope: scope.parse::<Object>().context("rules.scope")?.to_string(), gives })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MappingError {
    #[error("only grants to a single subject are mirrored: let the members request the role")]
    NotSingleSubject,
    #[error("subjects of the type `{subject_type}` have no name in the target: add the type to its `users`")]
    UnmappedType { subject_type: String },
    #[error("the holder's name contains a control character")]
    ControlCharacter,
    #[error("the holder's name in the target belongs to another subject type: see its `users`")]
    NameTaken,
    #[error("names that start with `{prefix}` are reserved by Kubernetes")]
    ReservedName { prefix: &'static str },
}

impl Mapping {
    pub(crate) fn new(
        tenant: &str,
        name: &str,
        users: Option<BTreeMap<String, String>>,
        rules: Vec<Rule>,
    ) -> anyhow::Result<Self> {
        let mut types_by_template = BTreeMap::new();
        for (subject_type, template) in users.iter().flatten() {
            subject_type.parse::<TypeName>().context("users")?;
            ensure!(
                template.contains(ID) && !template.replace(ID, "").contains(['{', '}']),
                "users: `{template}` is not a template: include `{ID}`, and no other placeholder"
            );
            if let Some(other) = types_by_template.insert(template, subject_type) {
                tracing::warn!(
                    "in the target `{name}`, `{other}:ID` and `{subject_type}:ID` share an account and its access; \
                     to separate them, give them different templates in `users`"
                );
            }
        }
        Ok(Self {
            name: name.to_owned(),
            owner: hash(&[tenant, name], OWNER_DIGITS),
            users,
            reserved_prefix: None,
            rules,
        })
    }

    pub(crate) fn default_users() -> BTreeMap<String, String> {
        [("user".to_owned(), ID.to_owned())].into()
    }

    /// Returns the role and scope of each rule.
    pub(crate) fn selectors(&self) -> BTreeSet<(String, String)> {
        self.rules.iter().map(|rule| (rule.role.clone(), rule.scope.clone())).collect()
    }

    pub(crate) fn grant_hash(&self, grant: &str) -> String {
        grant_hash(&self.owner, grant)
    }

    /// Returns the access that a grant gives, which is none if no rule selects it. The error names no subject.
    pub(crate) fn accesses(&self, active: &ActiveGrant) -> Result<Vec<Access>, MappingError> {
        let access = |rule: &Rule| {
            let user = self.user(&active.subject)?;
            let kind = if active.is_elevated { 'e' } else { 's' };
            let key = format!("{kind}{}{}", self.grant_hash(&active.id), access_hash(&user, &rule.gives));
            Ok(Access {
                key: Key(key),
                grant: active.id.clone(),
                user,
                gives: rule.gives.clone(),
                end: active.agreed_end,
                has_max_uses: active.has_max_uses,
            })
        };
        self.rules.iter().filter(|rule| rule.role == active.role && rule.scope == active.scope).map(access).collect()
    }

    fn user(&self, subject: &str) -> Result<String, MappingError> {
        let Ok(Subject::Object(holder)) = subject.parse() else {
            return Err(MappingError::NotSingleSubject);
        };
        let id = holder.key.unescape();
        let Some(users) = &self.users else { return Ok(id.into_owned()) };
        let subject_type = holder.object_type.as_str();
        let template = users
            .get(subject_type)
            .ok_or_else(|| MappingError::UnmappedType { subject_type: subject_type.to_owned() })?;
        if id.contains(char::is_control) {
            return Err(MappingError::ControlCharacter);
        }
        let user = template.replace(ID, &id);
        // With `{id}` and `svc_{id}`, the user `svc_ci` would share an account with the service `ci`.
        let is_taken = |other: &String| other != template && other.len() >= template.len() && fits(other, &user);
        if users.values().any(is_taken) {
            return Err(MappingError::NameTaken);
        }
        if let Some(prefix) = self.reserved_prefix
            && user.starts_with(prefix)
            && !template.starts_with(prefix)
        {
            return Err(MappingError::ReservedName { prefix });
        }
        Ok(user)
    }
}

/// Returns whether some id turns the template, which may repeat the placeholder, into this name.
fn fits(template: &str, user: &str) -> bool {
    let all_ids_bytes = user.len().saturating_sub(template.replace(ID, "").len());
    let id = template.find(ID).and_then(|start| user.get(start..start + all_ids_bytes / template.matches(ID).count()));
    id.is_some_and(|id| template.replace(ID, id) == user)
}

/// Returns the part of a [`Key`] that identifies the user and what the user gets.
pub(crate) fn access_hash(user: &str, gives: &str) -> String {
    hash(&[user, gives], ACCESS_DIGITS)
}

fn grant_hash(owner: &str, grant: &str) -> String {
    hash(&[owner, grant], GRANT_DIGITS)
}

fn hash(parts: &[&str], digits: usize) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    HEXLOWER.encode(&hash.finalize())[..digits].to_owned()
}

/// Reads the wall clock.
pub(crate) fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn mapping() -> Mapping {
        let users = [("user", "{id}"), ("service", "svc_{id}")].map(|(name, form)| (name.to_owned(), form.to_owned()));
        let rules = vec![Rule::new("dba", "database:orders", "admin".to_owned()).unwrap()];
        Mapping::new("default", "db", Some(users.into()), rules).unwrap()
    }

    pub(crate) fn active(id: &str, subject: &str) -> ActiveGrant {
        let [id, subject, role, scope] = [id, subject, "dba", "database:orders"].map(str::to_owned);
        ActiveGrant { id, subject, role, scope, end: None, agreed_end: None, is_elevated: true, has_max_uses: false }
    }

    #[test]
    fn subjects_become_distinct_user_names() {
        let user = |subject| mapping().accesses(&active("g", subject)).map(|found| found[0].user.clone()).ok();
        assert_eq!(user("user:o%27brien").as_deref(), Some("o'brien"));
        assert_eq!(user("service:ci").as_deref(), Some("svc_ci"));
        for refused in ["user:svc_ci", "user:*", "group:dba#member", "robot:r2", "user:a%0Ab"] {
            assert_eq!(user(refused), None, "{refused}");
        }
        assert_eq!(
            mapping().accesses(&ActiveGrant { scope: "database:other".to_owned(), ..active("g", "user:*") }),
            Ok(vec![])
        );
    }

    /// A broker that derived other names would not find what an earlier version created.
    #[test]
    fn owners_and_keys_never_change() {
        let mapping = mapping();
        let key = mapping.accesses(&active("g", "user:ann")).unwrap().remove(0).key;
        assert_eq!((mapping.owner.as_str(), key.0.as_str()), ("a5b707185588", "ed30558f632459313ac8acfee7ce2d7d"));
        assert_eq!(Key::parse(&key.0).unwrap().grant_hash(), mapping.grant_hash("g"));
    }
}
