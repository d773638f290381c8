//! Reads what the server allows now.
//!
//! A restore gives every role another object id, so roles are identified by name, and holders by the hash in a [`Key`].

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::connection::{Connection, literal};
use crate::access::{Key, access_hash};
use crate::target::Failure;

pub(super) const ROLE_PREFIX: &str = "portcullis_";

const SERVER: &str = "SELECT pg_is_in_recovery() AS is_standby, current_setting('server_version_num')::int AS version, \
    concat_ws(' ', extract(epoch FROM pg_postmaster_start_time()), \
        (SELECT sum(hashtext(a::text)) FROM pg_auth_members a), \
        (SELECT sum(hashtext(concat_ws(' ', oid, rolname, rolcanlogin))) FROM pg_roles)) AS fingerprint";

/// The server behind the connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct Server {
    is_standby: bool,
    version: u32,
    /// Changes with the server's process, and with any role's name or membership.
    fingerprint: String,
}

/// The comment on a role that a broker created.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct Mark {
    pub(super) portcullis: String,
    pub(super) grant: String,
    /// The object id of the user when the role was created. It serves only to find the sessions of a dropped user.
    pub(super) user: u32,
    /// The object id of the role that the user gets. Only earlier versions of the broker use it.
    pub(super) role: u32,
    pub(super) end_ms: Option<i64>,
    /// Whether the role gives no access any more, but could not be dropped.
    pub(super) retired: bool,
    /// The members of the holder when they were last read. The server shows neither a session's role nor past memberships.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) members: Members,
}

/// Roles by name, with the object ids that find their sessions once they are dropped.
pub(super) type Members = BTreeMap<String, u32>;

/// A role that a broker may have created.
#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Role {
    pub(super) name: String,
    pub(super) comment: Option<String>,
    pub(super) can_login: bool,
    /// Whether it owns objects or has privileges of its own, which its members keep while they are members.
    pub(super) has_dependents: bool,
    /// Whether it was dropped or renamed after it was read.
    #[serde(skip)]
    pub(super) is_gone: bool,
    #[serde(skip)]
    pub(super) parents: Vec<Membership>,
    /// The members that can use it. From version 16, one may only administer it.
    #[serde(skip)]
    pub(super) members: Vec<Membership>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(super) struct Membership {
    pub(super) role: String,
    pub(super) member: String,
    pub(super) member_id: u32,
    pub(super) grantor: Option<String>,
    pub(super) is_admin: bool,
    pub(super) is_usable: bool,
}

/// A user with sessions, other than the broker and superusers.
#[derive(Debug, Deserialize)]
pub(super) struct User {
    pub(super) id: u32,
    pub(super) sessions: Vec<i32>,
    /// The user itself and the roles that it can take with `SET ROLE`. Empty if the user has been dropped.
    pub(super) roles: BTreeSet<String>,
}

impl Server {
    pub(super) fn read(connection: &mut Connection) -> Result<Self, Failure> {
        let server: Self = connection.query(SERVER)?.pop().context("the server returned no row")?;
        // A standby would accept the connection and refuse every change.
        if server.is_standby {
            connection.close();
            return Err(Failure::Unavailable("the server is a standby: give the primary's address".to_owned()));
        }
        Ok(server)
    }

    /// Returns whether memberships have the options `SET` and `INHERIT`, and a role's creator administers it.
    pub(super) fn has_options(&self) -> bool {
        self.version >= 160_000
    }

    /// Returns the roles with the prefix or the owner's mark, or only those with `names`.
    pub(super) fn roles(
        &self,
        connection: &mut Connection,
        owner: &str,
        names: Option<&[String]>,
    ) -> Result<Vec<Role>, Failure> {
        let marked = literal(&format!(r#"{{"portcullis":"{owner}"%"#));
        let filter = names.map_or_else(
            || format!("r.rolname LIKE 'portcullis%' OR d.description LIKE {marked}"),
            |names| {
                format!(
                    "r.rolname = ANY (ARRAY[{}]::name[])",
                    names.iter().map(|name| literal(name)).collect::<Vec<_>>().join(", ")
                )
            },
        );
        let from = format!(
            "FROM pg_roles r LEFT JOIN pg_shdescription d ON d.objoid = r.oid AND d.classoid = 'pg_authid'::regclass WHERE {filter}"
        );
        let roles: Vec<Role> = connection.query(&format!(
            "SELECT r.rolname AS name, d.description AS comment, r.rolcanlogin AS can_login, \
             EXISTS (SELECT FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND refobjid = r.oid) AS has_dependents {from}"
        ))?;
        let mut roles: BTreeMap<String, Role> = roles.into_iter().map(|role| (role.name.clone(), role)).collect();
        if roles.is_empty() {
            return Ok(Vec::new());
        }
        let is_usable = if self.has_options() { "a.set_option OR a.inherit_option" } else { "true" };
        let memberships: Vec<Membership> = connection.query(&format!(
            "WITH own AS (SELECT r.oid {from}) \
             SELECT pg_get_userbyid(a.roleid) AS role, pg_get_userbyid(a.member) AS member, a.member::bigint AS member_id, \
             {} AS grantor, a.admin_option AS is_admin, {is_usable} AS is_usable FROM pg_auth_members a \
             WHERE a.member IN (SELECT oid FROM own) OR (({is_usable}) AND a.roleid IN (SELECT oid FROM own))",
            // Before version 16, the grantor has no meaning and may have been dropped.
            if self.has_options() { "pg_get_userbyid(a.grantor)" } else { "NULL" },
        ))?;
        for membership in memberships {
            if let Some(role) = roles.get_mut(&membership.member) {
                role.parents.push(membership.clone());
            }
            if membership.is_usable
                && let Some(role) = roles.get_mut(&membership.role)
            {
                role.members.push(membership);
            }
        }
        Ok(roles.into_values().collect())
    }

    /// Returns the direct members that can take each role, leaving out the brokers' roles.
    pub(super) fn members(&self, connection: &mut Connection) -> Result<BTreeMap<String, Members>, Failure> {
        #[derive(Deserialize)]
        struct Row {
            role: String,
            members: Members,
        }
        let rows: Vec<Row> = connection.query(&format!(
            "SELECT pg_get_userbyid(a.roleid) AS role, json_object_agg(pg_get_userbyid(a.member), a.member::bigint) AS members \
             FROM pg_auth_members a WHERE {} AND pg_get_userbyid(a.roleid) NOT LIKE '{ROLE_PREFIX}{key}' \
             AND pg_get_userbyid(a.member) NOT LIKE '{ROLE_PREFIX}{key}' GROUP BY a.roleid",
            self.can_set(),
            key = "_".repeat(Key::CHARS),
        ))?;
        Ok(rows.into_iter().map(|row| (row.role, row.members)).collect())
    }

    /// Returns the condition under which the membership `a` allows `SET ROLE`.
    fn can_set(&self) -> &'static str {
        if self.has_options() { "a.set_option" } else { "true" }
    }

    pub(super) fn users(&self, connection: &mut Connection) -> Result<Vec<User>, Failure> {
        let can_set = self.can_set();
        connection.query(&format!(
            "SELECT s.usesysid::bigint AS id, array_agg(s.pid) AS sessions, ARRAY( \
                WITH RECURSIVE reached (id) AS (SELECT oid FROM pg_roles WHERE oid = s.usesysid \
                UNION SELECT a.roleid FROM pg_auth_members a JOIN reached ON a.member = reached.id WHERE {can_set}) \
                SELECT pg_get_userbyid(id) FROM reached) AS roles \
             FROM pg_stat_activity s WHERE s.usesysid IS NOT NULL AND NOT EXISTS ( \
                SELECT FROM pg_roles WHERE oid = s.usesysid AND (rolsuper OR rolname = session_user)) \
             GROUP BY s.usesysid"
        ))
    }
}

impl Role {
    pub(super) fn mark(&self) -> Option<Mark> {
        serde_json::from_str(self.comment.as_deref()?).ok()
    }

    /// Returns the key in its name.
    pub(super) fn key(&self) -> Option<Key> {
        Key::parse(self.name.strip_prefix(ROLE_PREFIX)?)
    }

    /// Returns whether it gives the role of `key` to the user of `key`, and to nobody else who could not take it anyway.
    pub(super) fn is_intact(&self, key: &Key) -> bool {
        let [parent] = &self.parents[..] else { return false };
        let is_holder = |one: &Membership| access_hash(&one.member, &parent.role) == key.access_hash();
        parent.is_usable
            && !self.can_login
            && self.members.iter().any(is_holder)
            && self.members.iter().all(|one| one.is_admin || is_holder(one))
    }

    /// Returns the direct and indirect members of its holders, given the direct members of each role.
    pub(super) fn members_of_holders(&self, direct: &BTreeMap<String, Members>) -> Members {
        let mut next: Vec<&String> = self.members.iter().filter(|one| !one.is_admin).map(|one| &one.member).collect();
        let mut found = Members::new();
        while let Some(role) = next.pop() {
            for (name, id) in direct.get(role).into_iter().flatten() {
                if found.insert(name.clone(), *id).is_none() {
                    next.push(name);
                }
            }
        }
        found
    }

    /// Returns whether it has a member other than its administrators.
    pub(super) fn has_holder(&self) -> bool {
        self.members.iter().any(|one| !one.is_admin)
    }

    /// Returns whether membership in it may give anything.
    pub(super) fn gives_access(&self) -> bool {
        !self.parents.is_empty() || (self.has_dependents && self.has_holder())
    }
}
