//! The `PostgreSQL` target.
//!
//! A membership cannot say who created it, and granting one twice leaves one. So each access is a role of its own, without
//! login, between the user and the configured role. Its comment marks the owner. Memberships that others gave are never
//! touched.
//!
//! A session that ran `SET ROLE` keeps the role after `REVOKE`. Removal therefore revokes the configured role from the role in
//! between, commits, reads the result, and terminates the user's sessions. The user stays a member, so that a crash leaves something
//! to find. The role is dropped later: from version 16, each `DROP ROLE` takes time in proportion to the number of the broker's roles.

mod batch_size;
mod catalog;
mod connection;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::slice;
use std::time::{Duration, Instant};

use portcullis_model::Timestamp;
use serde::Deserialize;

use self::batch_size::BatchSize;
use self::catalog::{Mark, Members, Membership, ROLE_PREFIX, Role, Server};
use self::connection::{Connection, identifier, literal};
use self::sessions::Sessions;
use crate::access::{Access, Key, Mapping, Rule};
use crate::late_writes::LateWrites;
use crate::target::{Entry, Failure, Results, Target, one_by_one, refusal};

/// The number of roles that one batch removes, and that one round drops afterwards.
const REMOVALS_MAX: usize = 2_000;
const DROPS_MAX: usize = 50;
/// The number of comments that one transaction writes. Each takes a lock.
const COMMENTS_MAX: usize = 200;
/// The interval at which the server is asked whether it has changed.
const POLL: Duration = Duration::from_secs(1);

/// The settings under `[postgresql.NAME]`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Settings {
    host: String,
    port: Option<u16>,
    database: Option<String>,
    user: String,
    password_file: Option<PathBuf>,
    tls: Option<bool>,
    ca_file: Option<PathBuf>,
    #[serde(default = "Mapping::default_users")]
    users: BTreeMap<String, String>,
    rules: Vec<RuleSettings>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RuleSettings {
    role: String,
    scope: String,
    database_role: String,
}

pub(crate) struct Postgres {
    owner: String,
    /// The roles that the rules give.
    configured: BTreeSet<String>,
    connection: Connection,
    /// The server as it was just before the last list.
    server: Server,
    /// The roles that were listed or added. Access still has to end if someone drops its role.
    /// An entry ends with the removal of its access.
    known: BTreeMap<Key, Role>,
    /// The roles whose access has been removed, until they are dropped. `None` stands for one that cannot be.
    spent: BTreeMap<Key, Option<Role>>,
    /// When the first of them are dropped. More removals tend to follow one, and would wait for that.
    drop_at: Instant,
    /// The members that could not be written to a mark, by the role's name. Each list tries again.
    unrecorded: BTreeMap<String, Members>,
    removals: BatchSize,
    drops: BatchSize,
    late_writes: LateWrites,
}

/// A row of `pg_roles`.
#[derive(Deserialize)]
struct Account {
    name: String,
    id: u32,
    can_login: bool,
    /// Whether the broker's login is a member.
    is_member: bool,
}

impl Postgres {
    pub(crate) fn new(tenant: &str, name: &str, settings: &Settings) -> anyhow::Result<(Mapping, Self)> {
        let rules = settings.rules.iter().map(|rule| Rule::new(&rule.role, &rule.scope, rule.database_role.clone()));
        let mapping = Mapping::new(tenant, name, Some(settings.users.clone()), rules.collect::<Result<_, _>>()?)?;
        let target = Self {
            owner: mapping.owner.clone(),
            configured: settings.rules.iter().map(|rule| rule.database_role.clone()).collect(),
            connection: Connection::new(settings)?,
            server: Server::default(),
            known: BTreeMap::new(),
            spent: BTreeMap::new(),
            drop_at: Instant::now(),
            unrecorded: BTreeMap::new(),
            removals: BatchSize::new(REMOVALS_MAX),
            drops: BatchSize::new(DROPS_MAX),
            late_writes: LateWrites::default(),
        };
        Ok((mapping, target))
    }

    /// Returns the owner's roles, or those with `names`.
    fn roles(&mut self, names: Option<&[String]>) -> Result<BTreeMap<Key, Role>, Failure> {
        let roles = self.server.roles(&mut self.connection, &self.owner, names)?;
        Ok(roles.into_iter().filter_map(|role| Some((self.key(&role)?, role))).collect())
    }

    /// Returns the key of one of the owner's roles. A role may have lost its name or, as in some dumps, its comment.
    fn key(&self, role: &Role) -> Option<Key> {
        match role.mark() {
            Some(mark) if mark.portcullis != self.owner => None,
            Some(mark) => Some(role.key().unwrap_or_else(|| Key::of_renamed(&self.owner, &mark.grant, &role.name))),
            None => role.key().filter(|key| {
                self.known.contains_key(key)
                    || self.spent.contains_key(key)
                    || role.parents.iter().any(|parent| self.configured.contains(&parent.role))
            }),
        }
    }

    fn create(&mut self, access: &Access) -> Result<(), Failure> {
        let Access { key, grant, user, gives, end, .. } = access;
        // The server cuts a long name to 63 bytes, where it may be another user's, so the names are compared again.
        let accounts: Vec<Account> = self.connection.query(&format!(
            "SELECT rolname AS name, oid::bigint AS id, rolcanlogin AS can_login, pg_has_role(oid, 'MEMBER') AS is_member \
             FROM pg_roles WHERE rolname IN ({}, {})",
            literal(gives),
            literal(user),
        ))?;
        let Some(role) = accounts.iter().find(|one| one.name == *gives) else {
            return Err(Failure::Refused(format!("the database role `{gives}` does not exist: create it")));
        };
        // A role without login is a group, whose members would all get the access.
        let Some(holder) = accounts.iter().find(|one| one.name == *user && one.can_login) else {
            return Err(Failure::Holder("the holder has no database user that can log in: create one".to_owned()));
        };
        let portcullis = self.owner.clone();
        let grant = grant.clone();
        let end_ms = end.map(|end| end.0);
        let mark = Mark { portcullis, grant, user: holder.id, role: role.id, end_ms, ..Mark::default() };
        let name = format!("{ROLE_PREFIX}{key}");
        let own = identifier(&name);
        let start = match self.roles(Some(slice::from_ref(&name)))?.remove(key) {
            // The members of an earlier use must not get the access.
            Some(old) => self.revoke_all(key, &old).map(|()| format!("ALTER ROLE {own} NOLOGIN INHERIT"))?,
            // Either `CREATE ROLE` fails without effect if a role that the broker does not own has the name.
            None if !self.server.has_options() && role.is_member => {
                // Without the option, the broker could not remove the role after an upgrade to version 16. It makes the
                // broker a member, so it is only for one that has the access already.
                format!("CREATE ROLE {own} NOLOGIN INHERIT ADMIN CURRENT_USER")
            }
            None => format!("CREATE ROLE {own} NOLOGIN INHERIT"),
        };
        let grants = format!("GRANT {} TO {own}; GRANT {own} TO {}", identifier(gives), identifier(user));
        let created = self.connection.execute(&format!("{start}; {}; {grants}", comment(&name, &mark)));
        self.late_writes.note(key, &created);
        created?;
        self.spent.remove(key);
        self.known.insert(key.clone(), Role { name, comment: Some(text(&mark)), ..Role::default() });
        Ok(())
    }

    fn remove_batch(&mut self, mut keys: &[Key]) -> Result<Results, Failure> {
        // A role without a mark is recognized by its parent, and must keep that until its sessions have ended.
        let marked = keys.iter().filter_map(|key| self.known.get(key)).filter(|role| role.mark().is_some());
        // One role that no longer exists would fail the statement for all.
        let parents: Vec<Membership> =
            marked.filter(|role| !role.is_gone).flat_map(|role| role.parents.clone()).collect();
        self.revoke(parents.iter())?;
        let names: Vec<String> = keys.iter().filter_map(|key| Some(self.known.get(key)?.name.clone())).collect();
        let mut roles = self.roles(Some(&names))?;
        // A role that is missing may only have been renamed.
        if roles.len() < names.len() {
            roles = self.roles(None)?;
        }

        // Dropping also ends a membership that another role granted, but leaves nothing to find. So sessions are terminated before
        // it too, which also releases any lock that one of them holds.
        let stubborn: Vec<&Key> = keys.iter().filter(|key| roles.get(key).is_some_and(Role::gives_access)).collect();
        let with_parents: Vec<&Key> = stubborn.iter().copied().filter(|key| !roles[*key].parents.is_empty()).collect();
        let mut failures = self.terminate(&with_parents, false)?;
        // After an upgrade to version 16, every role is one of these, because a superuser has become the grantor.
        let dropped = if failures.is_empty() {
            self.drop_first(&stubborn.iter().map(|key| &roles[*key]).collect::<Vec<_>>())?
        } else {
            0
        };
        let results = if dropped > 0 {
            for key in &stubborn[..dropped] {
                roles.remove(key);
            }
            vec![Ok(()); dropped]
        } else {
            one_by_one(&stubborn, |&key| {
                failures.get(key).cloned().map_or(Ok(()), Err)?;
                if self.drop_or_empty(key, &roles[key])? {
                    roles.remove(key);
                }
                Ok(())
            })?
        };
        if let Some(first_left) = stubborn.get(results.len()) {
            keys = &keys[..keys.iter().take_while(|key| key != first_left).count()];
        }
        failures
            .extend(stubborn.into_iter().zip(results).filter_map(|(key, result)| Some((key.clone(), result.err()?))));

        failures.extend(self.terminate(&Vec::from_iter(keys), true)?);
        // Small batches do not postpone the drops, because a steady stream of them would do so for ever.
        if keys.len() > DROPS_MAX || self.spent.values().all(Option::is_none) {
            self.drop_at = Instant::now() + POLL;
        }
        for key in keys.iter().filter(|key| !failures.contains_key(key)) {
            if let Some(role) = self.known.remove(key) {
                self.unrecorded.remove(&role.name);
            }
            self.spent.extend(roles.remove(key).map(|role| (key.clone(), Some(role))));
        }
        Ok(keys.iter().map(|key| failures.remove(key).map_or(Ok(()), Err)).collect())
    }

    /// Revokes memberships with one statement for each role and grantor. `REVOKE` may only warn, so the result has to be read.
    fn revoke<'a>(&mut self, memberships: impl Iterator<Item = &'a Membership>) -> Result<(), Failure> {
        let mut groups: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for Membership { role, member, grantor, .. } in memberships {
            groups.entry((role, grantor)).or_default().push(identifier(member));
        }
        for ((role, grantor), members) in groups {
            let by = grantor.as_ref().map_or_default(|grantor| format!(" GRANTED BY {}", identifier(grantor)));
            let statement = format!("REVOKE {} FROM {}{by}", identifier(role), members.join(", "));
            if let Some(failure) = refusal(self.connection.execute(&statement))? {
                tracing::debug!(%failure, "cannot revoke a membership");
            }
        }
        Ok(())
    }

    /// Leaves a role without parents and holders.
    fn revoke_all(&mut self, key: &Key, role: &Role) -> Result<(), Failure> {
        self.revoke(role.parents.iter().chain(role.members.iter().filter(|one| !one.is_admin)))?;
        if self
            .roles(Some(slice::from_ref(&role.name)))?
            .get(key)
            .is_some_and(|left| !left.parents.is_empty() || left.has_holder())
        {
            let remedy = "drop it, or give the broker's login `ADMIN OPTION` on it and the privileges of their grantor";
            return Err(Failure::Refused(format!(
                "cannot revoke the memberships of the role `{}`: {remedy}",
                role.name
            )));
        }
        Ok(())
    }

    /// Drops the first roles with one statement, and returns how many. That is none if any of them cannot be dropped.
    fn drop_first(&mut self, roles: &[&Role]) -> Result<usize, Failure> {
        let names: Vec<String> = roles.iter().take(self.drops.get()).map(|role| identifier(&role.name)).collect();
        if names.is_empty() {
            return Ok(0);
        }
        let result = self.connection.execute(&format!("DROP ROLE IF EXISTS {}", names.join(", ")));
        Ok(if refusal(self.drops.adapt(roles.len(), result))?.is_none() { names.len() } else { 0 })
    }

    /// Drops a role or, if the user has made it own objects, which may be data, empties it. Returns whether it is dropped.
    fn drop_or_empty(&mut self, key: &Key, role: &Role) -> Result<bool, Failure> {
        let Some(error) = refusal(self.connection.execute(&format!("DROP ROLE IF EXISTS {}", identifier(&role.name))))?
        else {
            return Ok(true);
        };
        tracing::warn!(role = %role.name, %error, "cannot drop a role");
        self.revoke_all(key, role).map(|()| false)
    }

    /// Records the members of each holder in its role's mark. One that has left stays there until its sessions have ended.
    fn track_members(&mut self) -> Result<(), Failure> {
        let direct = self.server.members(&mut self.connection)?;
        let mut changed = Vec::new();
        for role in self.known.values_mut().filter(|role| !role.is_gone) {
            let Some(mut mark) = role.mark() else { continue };
            let unrecorded = self.unrecorded.get(&role.name);
            if let Some(members) = unrecorded {
                mark.members.extend(members.clone());
                role.comment = Some(text(&mark));
            }
            let members = role.members_of_holders(&direct);
            if role.parents.is_empty() || (mark.members == members && unrecorded.is_none()) {
                continue;
            }
            let mut former = std::mem::replace(&mut mark.members, members);
            former.retain(|name, id| mark.members.get(name) != Some(&*id));
            changed.push((role, mark, former));
        }
        if changed.is_empty() {
            return Ok(());
        }
        let sessions = Sessions::new(self.server.users(&mut self.connection)?, &self.configured);
        let ending = changed.iter().flat_map(|(role, _, former)| sessions.of_former(role, former)).collect();
        let left = sessions::terminate(&mut self.connection, &ending)?;
        let mut comments = Vec::new();
        for (role, mut mark, former) in changed {
            if sessions.of_former(role, &former).iter().any(|pid| left.contains_key(pid)) {
                mark.members.extend(former);
            }
            comments.push((role.name.clone(), comment(&role.name, &mark)));
            role.comment = Some(text(&mark));
            self.unrecorded.insert(role.name.clone(), mark.members);
        }
        for batch in comments.chunks(COMMENTS_MAX) {
            let statements: Vec<&str> = batch.iter().map(|(_, statement)| statement.as_str()).collect();
            if let Some(failure) = refusal(self.connection.execute(&statements.join("; ")))? {
                tracing::warn!(%failure, "cannot record the members of a holder");
                continue;
            }
            for (name, _) in batch {
                self.unrecorded.remove(name);
            }
        }
        Ok(())
    }

    /// Ends the sessions that may have used these roles. Returns the keys that have some left.
    fn terminate(&mut self, keys: &[&Key], spares: bool) -> Result<BTreeMap<Key, Failure>, Failure> {
        if keys.is_empty() {
            return Ok(BTreeMap::new());
        }
        let sessions = Sessions::new(self.server.users(&mut self.connection)?, &self.configured);
        let of = |key: &Key| self.known.get(key).map_or_default(|role| sessions.of(key, role, spares));
        let by_key: Vec<(&Key, Vec<i32>)> = keys.iter().map(|&key| (key, of(key))).collect();
        let all = by_key.iter().flat_map(|(_, sessions)| sessions).copied().collect();
        let left = sessions::terminate(&mut self.connection, &all)?;
        let failure = |sessions: &[i32]| sessions.iter().find_map(|pid| left.get(pid)).cloned();
        Ok(by_key.into_iter().filter_map(|(key, sessions)| Some((key.clone(), failure(&sessions)?))).collect())
    }
}

impl Target for Postgres {
    fn list(&mut self) -> Result<BTreeMap<Key, Entry>, Failure> {
        self.late_writes.expire();
        self.server = Server::read(&mut self.connection)?;
        let roles = self.roles(None)?;
        self.spent.retain(|key, _| roles.get(key).is_some_and(|role| !role.gives_access()));
        let mut entries = BTreeMap::new();
        for (key, role) in &mut self.known {
            role.is_gone = !roles.contains_key(key);
            entries.insert(key.clone(), Entry::default());
        }
        for (key, role) in roles {
            let mark = role.mark();
            let gives_access = role.gives_access();
            if gives_access {
                self.late_writes.note_seen(&key);
            }
            if self.spent.contains_key(&key) || (!gives_access && mark.as_ref().is_some_and(|mark| mark.retired)) {
                continue;
            }
            let entry = mark.map(|mark| Entry {
                is_intact: !mark.retired && role.is_intact(&key),
                end: mark.end_ms.map(Timestamp),
                grant: gives_access.then_some(mark.grant),
            });
            entries.insert(key.clone(), entry.unwrap_or_default());
            self.known.insert(key, role);
        }
        self.track_members()?;
        Ok(entries)
    }

    fn recall(&mut self, access: &Access) -> bool {
        let key = &access.key;
        if self.spent.contains_key(key) {
            return false;
        }
        // The key names the holder, whose sessions outlive the role.
        self.known.insert(key.clone(), Role { name: format!("{ROLE_PREFIX}{key}"), is_gone: true, ..Role::default() });
        true
    }

    fn has_changed(&mut self) -> Result<bool, Failure> {
        Ok(Server::read(&mut self.connection)? != self.server)
    }

    fn late_writes(&self) -> Option<&LateWrites> {
        Some(&self.late_writes)
    }

    fn add(&mut self, accesses: &[&Access]) -> Result<Results, Failure> {
        one_by_one(accesses, |access| self.create(access))
    }

    fn set_end(&mut self, access: &Access) -> Result<(), Failure> {
        let known = self.known.get_mut(&access.key).and_then(|role| Some((role.mark()?, role)));
        let Some((mark, role)) = known else { return Ok(()) };
        let mark = Mark { end_ms: access.end.map(|end| end.0), ..mark };
        self.connection.execute(&comment(&role.name, &mark))?;
        role.comment = Some(text(&mark));
        Ok(())
    }

    fn remove(&mut self, keys: &[Key]) -> Result<Results, Failure> {
        let result = self.remove_batch(&keys[..keys.len().min(self.removals.get())]);
        self.removals.adapt(keys.len(), result)
    }

    fn maintain(&mut self) -> Result<Option<Duration>, Failure> {
        if Instant::now() < self.drop_at {
            return Ok(Some(POLL));
        }
        let waiting = self.spent.iter().filter_map(|(key, role)| Some((key.clone(), role.clone()?)));
        let waiting: Vec<(Key, Role)> = waiting.collect();
        if waiting.is_empty() {
            return Ok(Some(POLL));
        }
        let dropped = self.drop_first(&waiting.iter().map(|(_, role)| role).collect::<Vec<_>>())?;
        if dropped > 0 {
            for (key, _) in &waiting[..dropped] {
                self.spent.remove(key);
            }
            return Ok(Some(Duration::ZERO));
        }
        one_by_one(waiting, |(key, role)| {
            self.spent.insert(key.clone(), None);
            if self.drop_or_empty(&key, &role)? {
                return Ok(());
            }
            let mark = Mark { portcullis: self.owner.clone(), retired: true, ..role.mark().unwrap_or_default() };
            self.connection.execute(&comment(&role.name, &mark))
        })?;
        Ok(Some(Duration::ZERO))
    }
}

fn comment(role: &str, mark: &Mark) -> String {
    format!("COMMENT ON ROLE {} IS {}", identifier(role), literal(&text(mark)))
}

fn text(mark: &Mark) -> String {
    serde_json::to_string(mark).expect("INVARIANT: a mark consists of strings and numbers")
}
