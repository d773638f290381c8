//! Tenant isolation: no method's result depends on another tenant's data.
//!
//! The tenant `other` has one record of every kind, all with the same name. Each request is sent twice, once with that
//! name and once with an unused one, and the results must match.

mod messages;

use std::collections::BTreeSet;

use memchr::memmem;
use portcullis_client::{Client, v1};
use portcullis_tests::Cluster;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tonic::Code;
use tonic_types::StatusExt;

use crate::callers::{key_of, right};
use crate::methods::Method;
use crate::shell::run_by;
use messages::About;

/// The number of calls per method, unless `PORTCULLIS_WALLS_ROUNDS` overrides it. A round's number is its seed.
const ROUNDS: u64 = 8;
/// That number in the slow tier. Every method gets a valid request within so many rounds.
const SLOW_ROUNDS: u64 = 40;
const STRANGER: &str = "user:stranger";
/// Names that do not exist, with the same lengths as those that do.
const NOTHING: About<'static> = About { tenant: "never", word: "ghost", key: "aaaaaaaaaaaaaaaa" };
const SCHEMA: &str = "definition user {}\ndefinition folder {}\ndefinition document {\nrelation parent: folder\n}";
/// The commands that populate `other`. The word `hidden` must not appear in any response.
const SETUP_COMMANDS: &str = "\
role create vault --permission document#view document#hidden
role create hidden --permission document#edit
relationship create document:vault#parent@folder:vault document:vault#parent@folder:hidden
entitlement create vault --role vault --scope document:vault --who user:vault --max 2h
--as user:vault request create vault --id vault --reason hidden --idempotency-key vault
access-review create vault --role vault --reviewer user:hidden --due 14d --unanswered revoke --reason hidden
sod create vault --roles vault,hidden --static
external add user:vault --sponsor user:hidden --until 2100-01-01T00:00:00Z --reason hidden
risk set user:vault 20 --reason hidden
route set vault --path /hidden --permission view --resource document:hidden
scim enable --user hidden:{userName}
transmitter set vault --issuer https://127.0.0.1:1/hidden --audience hidden
lock add user:hidden --id vault --reason hidden
webhook create vault --url https://127.0.0.1:1/hidden";

struct Fixture {
    cluster: Cluster,
    /// The API key of the caller who has no access to `other`.
    key: String,
    /// The id of another subject's API key.
    other_key: String,
}

/// What a caller learns.
#[derive(Debug, PartialEq, Eq)]
enum Learned {
    /// A response, with the number of occurrences of the word.
    Answer(usize),
    Refusal {
        code: Code,
        reason: String,
        words: String,
    },
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outsider_cannot_detect_a_tenant_or_consume_its_quota() -> anyhow::Result<()> {
    probe_as_outsider(rounds(ROUNDS)?).await
}

async fn probe_as_outsider(rounds: u64) -> anyhow::Result<()> {
    let world = Fixture::populated().await?;
    world.own("mine").await?;
    let usage = async || {
        let request = v1::GetTenantRequest { id: "other".to_owned(), consistency: None };
        anyhow::Ok(world.root().get_tenant(request).await?.tenant.and_then(|tenant| tenant.usage).expect("it is told"))
    };
    let before = usage().await?;
    for round in 0..rounds {
        world.compare(round, world.there("other"), NOTHING, &BTreeSet::new()).await?;
    }
    assert_eq!(usage().await?, before);
    world.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_id_of_one_tenant_resolves_in_another() -> anyhow::Result<()> {
    probe_with_foreign_ids(rounds(ROUNDS)?).await
}

async fn probe_with_foreign_ids(rounds: u64) -> anyhow::Result<()> {
    let world = Fixture::populated().await?;
    let mut understood = BTreeSet::new();
    for round in 0..rounds.max(SLOW_ROUNDS) {
        // Further rounds call only the methods that have had no valid request yet.
        let skipped = if round < rounds { BTreeSet::new() } else { understood.clone() };
        let (one, twin) = (format!("mine-{round}"), format!("twin-{round}"));
        world.own(&one).await?;
        world.own(&twin).await?;
        understood.extend(world.compare(round, world.there(&one), About { tenant: &twin, ..NOTHING }, &skipped).await?);
    }
    let methods = Method::all();
    let drawn = methods.iter().filter(|method| method.input.is_some()).map(Method::name);
    let untried: Vec<&str> = drawn.filter(|name| !understood.contains(*name)).collect();
    assert!(untried.is_empty(), "no request was valid for {untried:?}: describe their fields in `messages.rs`");
    world.cluster.finish()
}

/// A tenant's administrator writes to `system` when it grants permissions on that tenant.
#[tokio::test(flavor = "multi_thread")]
async fn preconditions_do_not_leak_unreadable_records() -> anyhow::Result<()> {
    let world = Fixture::populated().await?;
    world.own("mine").await?;
    let stranger = world.cluster.node(1).client_of(&world.key)?;
    for role in ["admin", "ghost"] {
        let target = Some(v1::precondition::Target::Role(role.to_owned()));
        let exists =
            v1::Precondition { target, expectation: v1::precondition::Expectation::Exists.into(), revision: 0 };
        let options = Some(v1::WriteOptions { preconditions: vec![exists], ..<_>::default() });
        let grant = v1::CreateGrantRequest { options, ..right("user:friend", "reader", "mine") };
        assert_eq!(stranger.create_grant(grant).await.unwrap_err().reason(), "PERMISSION_DENIED");
    }
    stranger.create_grant(right("user:friend", "reader", "mine")).await?;
    world.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subject_needs_no_permission_for_its_own_requests_and_grants() -> anyhow::Result<()> {
    let world = Fixture::populated().await?;
    let reviewed =
        ["entitlement", "create", "asked", "--role=vault", "--scope=document:b", "--who=user:vault", "--max=1h"];
    let root = key_of(world.root(), "user:root").await?.key;
    run_by(&world.cluster, &root, &[&reviewed[..], &["--tenant=other", "--approve=1 of user:lena"]].concat())
        .await?
        .done();
    let key = key_of(world.root(), "user:vault").await?.key;
    for line in ["relinquish vault", "request create asked --id again --reason so", "request withdraw again"] {
        world.type_in_other(&key, line).await?;
    }
    world.cluster.finish()
}

fn rounds(default: u64) -> anyhow::Result<u64> {
    Ok(std::env::var("PORTCULLIS_WALLS_ROUNDS").map_or(Ok(default), |rounds| rounds.parse())?)
}

impl Fixture {
    async fn populated() -> anyhow::Result<Self> {
        let cluster = Cluster::start_authenticated(1, &["--webhook-allow", "127.0.0.1/32", "--signals", "off"]).await?;
        let root = key_of(cluster.client(1), "user:root").await?;
        let key = key_of(cluster.client(1), STRANGER).await?.key;
        let world = Self { cluster, key, other_key: root.api_key.unwrap_or_default().id };
        for line in ["tenant create other"].into_iter().chain(SETUP_COMMANDS.lines()) {
            world.type_in_other(&root.key, line).await?;
        }
        Ok(world)
    }

    async fn type_in_other(&self, key: &str, line: &str) -> anyhow::Result<()> {
        let args: Vec<&str> = ["--tenant=other"].into_iter().chain(line.split(' ')).collect();
        let ran = run_by(&self.cluster, key, &args).await?;
        assert_eq!(ran.status, Some(0), "{line}: {ran:?}");
        Ok(())
    }

    fn root(&self) -> &Client {
        self.cluster.client(1)
    }

    /// Creates a tenant that the outside caller administers.
    async fn own(&self, tenant: &str) -> anyhow::Result<()> {
        self.root().create_tenant(v1::CreateTenantRequest { id: tenant.to_owned(), ..Default::default() }).await?;
        self.root().create_grant(right(STRANGER, "admin", tenant)).await?;
        Ok(())
    }

    /// Returns the names of the existing records, addressed to this tenant.
    fn there<'a>(&'a self, tenant: &'a str) -> About<'a> {
        About { tenant, word: "vault", key: &self.other_key }
    }

    /// Calls every method that is not `skipped` with both sets of names, and returns the methods whose request was valid.
    async fn compare(
        &self,
        round: u64,
        one: About<'_>,
        other: About<'_>,
        skipped: &BTreeSet<String>,
    ) -> anyhow::Result<Vec<String>> {
        let (mut methods, mut rng, mut understood) = (Method::all(), StdRng::seed_from_u64(round), Vec::new());
        methods.shuffle(&mut rng);
        for method in methods {
            let seed = rng.random();
            if skipped.contains(method.name()) {
                continue;
            }
            let learned = self.ask(&method, one, seed).await?;
            let sent = || method.input.as_ref().map(|input| serde_json::to_string(&messages::draw(input, one, seed)));
            assert_eq!(
                learned,
                self.ask(&method, other, seed).await?,
                "round {round}, {}: {:?}",
                method.name(),
                sent()
            );
            if !matches!(learned, Learned::Refusal { code: Code::InvalidArgument, .. }) {
                understood.push(method.name().to_owned());
            }
        }
        Ok(understood)
    }

    async fn ask(&self, method: &Method, about: About<'_>, seed: u64) -> anyhow::Result<Learned> {
        let message = method.input.as_ref().map(|input| messages::draw(input, about, seed));
        Ok(match method.call(self.root(), &self.key, about.tenant, message.as_ref()).await? {
            Ok(answer) => {
                assert!(memmem::find(&answer, b"hidden").is_none(), "{} leaks data of `other`", method.name());
                Learned::Answer(memmem::find_iter(&answer, about.word).count())
            }
            Err(status) => {
                let reason = status.get_details_error_info().map_or_default(|info| info.reason);
                let words =
                    status.message().replace(&format!("{}`", about.tenant), "TENANT`").replace(about.word, "WORD");
                // The error for an invalid HTTP method repeats it in upper case.
                let words = words.replace(&about.word.to_uppercase(), "WORD");
                // Revisions and times advance between the two calls.
                let words = words
                    .replace(about.key, "KEY")
                    .replace(|letter: char| letter.is_ascii_digit() || letter == '.', "");
                Learned::Refusal { code: status.code(), reason, words }
            }
        })
    }
}

/// Each round is hundreds of calls.
#[cfg(test)]
mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn tenants_stay_isolated_over_many_rounds() -> anyhow::Result<()> {
        probe_as_outsider(rounds(SLOW_ROUNDS)?).await?;
        probe_with_foreign_ids(rounds(SLOW_ROUNDS)?).await
    }
}
