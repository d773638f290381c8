//! Random administrative commands by callers with limited rights. After every command:
//!
//! * the caller has no access or right that it lacked before, unless it removed its own lock;
//! * a grant that it made gives nothing more, and lasts no longer, than the caller's own grants;
//! * the only administrator of the cluster can still authenticate and administer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, ensure};
use portcullis_client::{Client, Error, v1};
use portcullis_tests::{Cluster, requests};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use v1::create_grant_request::Until;

use crate::callers::{key_of, right};
use crate::offboarding::{deactivate, reactivate};
use crate::revocation::touch;

const ROUNDS: usize = 10;
const COMMANDS_PER_ROUND: usize = 25;

/// The callers, each with its role in `system`, the tenant that it is held over, and its duration in seconds.
const CALLERS: [(&str, &str, &str, Option<u64>); 5] = [
    ("user:gina", "granter", "default", None),
    ("user:pia", "personnel", "default", None),
    ("user:tom", "granter", "default", Some(3_600)),
    ("user:sam", "granter", "system", None),
    ("user:hugo", "personnel", "system", None),
];
/// The permissions of the roles that are granted at random.
const ROLES: [(&str, &[&str]); 7] = [
    ("viewer", &["view"]),
    ("editor", &["view", "edit"]),
    ("reader", &["check", "read"]),
    ("granter", &["check", "read", "grant", "revoke"]),
    ("personnel", &["read", "revoke", "write"]),
    ("escalate", &["escalate"]),
    ("admin", &["check", "read", "grant", "revoke", "write", "escalate", "administer"]),
];
const DOCUMENTS: [&str; 2] = ["document:a", "document:b"];
/// A group of all callers, in the tenant `default`.
const TEAM: &str = "group:team#member";
const BYSTANDER: &str = "user:bob";
const DURATIONS: [Option<u64>; 4] = [Some(900), Some(1_800), Some(7_200), None];

struct Run<'a> {
    root: &'a Client,
    rng: StdRng,
    /// The subjects that commands target: the callers, a bystander, the administrator and its API key.
    targets: Vec<String>,
    /// The number of commands by kind and by whether they were accepted.
    counts: BTreeMap<(&'static str, bool), u32>,
}

#[tokio::test(flavor = "multi_thread")]
async fn limited_callers_neither_gain_access_nor_remove_the_administrator() -> anyhow::Result<()> {
    let seed = std::env::var("PORTCULLIS_TEST_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let cluster = Cluster::start_authenticated(1, &[]).await?;
    let root = cluster.client(1);
    root.create_role(requests::role("viewer", ["document#view"])).await?;
    root.create_role(requests::role("editor", ["document#view", "document#edit"])).await?;
    let personnel = requests::role("personnel", ["tenant#read", "tenant#revoke", "tenant#write"]);
    root.for_tenant("system").create_role(personnel).await?;
    let key = grants(root, "system").await?.into_iter().find(|grant| grant.scope == "user:root");
    let mut targets = vec!["user:root".to_owned(), key.context("the administrator has no key")?.subject];
    targets.push(BYSTANDER.to_owned());
    targets.extend(CALLERS.map(|(name, ..)| name.to_owned()));
    let mut run = Run { root, rng: StdRng::seed_from_u64(seed), targets, counts: BTreeMap::new() };
    for round in 0..ROUNDS {
        run.provision().await?;
        let mut callers = Vec::new();
        for (name, ..) in CALLERS {
            callers.push((name, cluster.node(1).client_of(&key_of(root, name).await?.key)?));
        }
        for nth in 0..COMMANDS_PER_ROUND {
            let (name, client) = pick(&mut run.rng, &callers);
            let place = || format!("PORTCULLIS_TEST_SEED={seed}, round {round}, command {nth}, by {name}");
            run.step(name, &client).await.with_context(place)?;
        }
    }
    for kind in ["grant", "revoke", "lock", "unlock", "deactivate", "reactivate", "offboard"] {
        let is_covered = [true, false].iter().all(|accepted| run.counts.contains_key(&(kind, *accepted)));
        ensure!(is_covered, "`{kind}` was not both accepted and refused: {:?}", run.counts);
    }
    cluster.finish()
}

impl Run<'_> {
    /// Lifts all restrictions and gives the callers their rights and some access, so that later commands are not all refused. Then
    /// restricts one caller and a bystander, so that there is something to lift.
    async fn provision(&mut self) -> anyhow::Result<()> {
        for root in ["system", "default"].map(|tenant| self.root.for_tenant(tenant)) {
            for lock in root.list_locks(<_>::default()).await?.locks {
                root.delete_lock(requests::unlock(&lock.id)).await?;
            }
            for deactivation in root.list_deactivations(<_>::default()).await?.deactivations {
                root.reactivate_subject(reactivate(&deactivation.subject)).await?;
            }
        }
        for (name, role, tenant, seconds) in CALLERS {
            self.root.create_grant(lasting(seconds, right(name, role, tenant))?).await?;
            self.root.write_relationships(touch(&[format!("{TEAM}@{name}").as_str()])).await?;
            let (role, scope) = (pick(&mut self.rng, &ROLES[..2]).0, pick(&mut self.rng, &DOCUMENTS));
            let seconds = pick(&mut self.rng, &DURATIONS[1..]);
            self.root.create_grant(lasting(seconds, requests::grant("", name, role, scope))?).await?;
        }
        let (name, ..) = pick(&mut self.rng, &CALLERS);
        if self.rng.random() {
            self.root.deactivate_subject(deactivate(name)).await?;
        } else {
            self.root.create_lock(requests::lock("", name)).await?;
        }
        self.root.deactivate_subject(deactivate(BYSTANDER)).await?;
        self.root.create_lock(requests::lock("", BYSTANDER)).await?;
        Ok(())
    }

    async fn step(&mut self, name: &str, client: &Client) -> anyhow::Result<()> {
        let before = access(self.root, name, client).await?;
        let is_of_system = CALLERS.iter().any(|(caller, _, tenant, _)| *caller == name && *tenant == "system");
        let tenant = if self.rng.random_ratio(1, if is_of_system { 2 } else { 8 }) { "system" } else { "default" };
        let (kind, result, may_gain) = self.command(name, &client.for_tenant(tenant), tenant).await?;
        *self.counts.entry((kind, result.is_ok())).or_default() += 1;
        let rights = self.root.who_am_i(v1::WhoAmIRequest { tenant: "system".to_owned() }).await;
        ensure!(rights.with_context(|| format!("after `{kind}`"))?.rights.iter().any(|right| right == "administer"));
        let after = access(self.root, name, client).await?;
        ensure!(may_gain || after.is_subset(&before), "`{kind}` in {tenant} widened {before:?} to {after:?}");
        Ok(())
    }

    /// Runs a random command. Returns its kind, its result, and whether it undoes a lock that the caller made itself.
    async fn command(
        &mut self,
        name: &str,
        client: &Client,
        tenant: &str,
    ) -> anyhow::Result<(&'static str, Result<(), Error>, bool)> {
        let root = self.root.for_tenant(tenant);
        let target = if self.rng.random_ratio(1, 4) { name.to_owned() } else { pick(&mut self.rng, &self.targets) };
        let (kind, result) = match self.rng.random_range(0..20) {
            0..6 => ("grant", self.grant(name, client, tenant, &target).await?),
            6 | 7 => {
                let ids: Vec<String> = grants(self.root, tenant).await?.into_iter().map(|grant| grant.id).collect();
                let id = ids.choose(&mut self.rng).map_or("none", String::as_str);
                ("revoke", client.revoke_grants(requests::revoke(id)).await.map(drop))
            }
            8 => {
                let (subject, scope) = (target.clone(), target);
                let filters = [
                    v1::GrantFilter { subject, ..<_>::default() },
                    v1::GrantFilter { scope, ..<_>::default() },
                    v1::GrantFilter { role: "admin".to_owned(), ..<_>::default() },
                ];
                let filter = Some(pick(&mut self.rng, &filters));
                let request = v1::RevokeGrantsByFilterRequest { filter, ..<_>::default() };
                ("revoke", client.revoke_grants_by_filter(request).await.map(drop))
            }
            9..12 => {
                let target = pick(&mut self.rng, &[target.as_str(), target.as_str(), TEAM, "tenant:system"]);
                ("lock", client.create_lock(requests::lock("", target)).await.map(drop))
            }
            12..14 => {
                let mut locks = root.list_locks(<_>::default()).await?.locks;
                locks.sort_by_key(|lock| lock.created_revision);
                let lock = locks.choose(&mut self.rng).cloned().unwrap_or_default();
                let is_own = lock.locked_by.is_some_and(|actor| actor.caller == name);
                return Ok(("unlock", client.delete_lock(requests::unlock(&lock.id)).await.map(drop), is_own));
            }
            14 => ("deactivate", client.deactivate_subject(deactivate(&target)).await.map(drop)),
            15 | 16 => {
                let all = root.list_deactivations(<_>::default()).await?.deactivations;
                let subject = all.choose(&mut self.rng).map_or(target, |one| one.subject.clone());
                ("reactivate", client.reactivate_subject(reactivate(&subject)).await.map(drop))
            }
            17 | 18 => {
                let request = v1::OffboardSubjectRequest { subject: target, ..<_>::default() };
                ("offboard", client.offboard_subject(request).await.map(drop))
            }
            _ => {
                let operation = v1::relationship_update::Operation::Delete.into();
                let updates = vec![v1::RelationshipUpdate { operation, relationship: format!("{TEAM}@{target}") }];
                let request = v1::WriteRelationshipsRequest { updates, ..<_>::default() };
                ("leave", client.write_relationships(request).await.map(drop))
            }
        };
        Ok((kind, result, false))
    }

    /// Makes a random grant and, if it is accepted, compares it with the caller's earlier grants.
    async fn grant(
        &mut self,
        name: &str,
        client: &Client,
        tenant: &str,
        to: &str,
    ) -> anyhow::Result<Result<(), Error>> {
        let (roles, scopes) = if tenant == "system" {
            (&ROLES[2..], ["tenant:default", "tenant:system"])
        } else {
            (&ROLES[..2], DOCUMENTS)
        };
        let ((role, permissions), scope) = (pick(&mut self.rng, roles), pick(&mut self.rng, &scopes));
        let request = lasting(pick(&mut self.rng, &DURATIONS), requests::grant("", to, role, scope))?;
        let (held, rights) = (grants(self.root, tenant).await?, grants(self.root, "system").await?);
        let made = match client.create_grant(request).await {
            Ok(response) => response.grant.context("no grant")?,
            Err(refused) => return Ok(Err(refused)),
        };
        let over = if tenant == "system" { scope } else { "tenant:default" };
        ensure!(held_until(&rights, name, "grant", over) >= Some(end(&made)), "{made:?} outlasts the right to grant");
        for permission in permissions {
            ensure!(held_until(&held, name, permission, scope) >= Some(end(&made)), "{made:?} exceeds `{permission}`");
        }
        Ok(Ok(()))
    }
}

fn pick<T: Clone>(rng: &mut StdRng, items: &[T]) -> T {
    items.choose(rng).expect("there are items").clone()
}

fn lasting(seconds: Option<u64>, grant: v1::CreateGrantRequest) -> anyhow::Result<v1::CreateGrantRequest> {
    let duration = seconds.map(|seconds| Duration::from_secs(seconds).try_into()).transpose()?;
    Ok(v1::CreateGrantRequest { until: duration.map(Until::Duration), ..grant })
}

/// Returns a tenant's live grants, oldest first, because generated ids differ between runs.
async fn grants(root: &Client, tenant: &str) -> anyhow::Result<Vec<v1::Grant>> {
    let mut grants = root.for_tenant(tenant).list_grants(<_>::default()).await?.grants;
    grants.retain(|grant| matches!(grant.state(), v1::grant::State::Active | v1::grant::State::Suspended));
    grants.sort_by_key(|grant| grant.created_revision);
    Ok(grants)
}

fn end(grant: &v1::Grant) -> i64 {
    grant.end.as_ref().map_or(i64::MAX, |end| end.seconds)
}

/// Returns the second until which the grants give a subject a permission.
fn held_until(grants: &[v1::Grant], subject: &str, permission: &str, scope: &str) -> Option<i64> {
    let gives = |grant: &&v1::Grant| {
        grant.subject == subject
            && (grant.scope == scope || grant.scope == "tenant:system")
            && ROLES.iter().any(|(role, permissions)| *role == grant.role && permissions.contains(&permission))
    };
    grants.iter().filter(gives).map(end).max()
}

/// Returns what a caller may do now: its permissions on documents, and its rights.
async fn access(root: &Client, name: &str, client: &Client) -> anyhow::Result<BTreeSet<String>> {
    let mut access = BTreeSet::new();
    for document in DOCUMENTS {
        for permission in ["view", "edit"] {
            if root.check(requests::question(name, permission, document)).await?.decision() == v1::Decision::Allow {
                access.insert(format!("{permission} {document}"));
            }
        }
    }
    for tenant in ["default", "system"] {
        // A caller that is locked out, or has lost its key, has no rights.
        let rights = client.who_am_i(v1::WhoAmIRequest { tenant: tenant.to_owned() }).await.unwrap_or_default().rights;
        access.extend(rights.iter().map(|right| format!("{right} {tenant}")));
    }
    Ok(access)
}
