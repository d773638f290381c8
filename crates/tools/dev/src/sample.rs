//! `dev --sample`: a small example company in the tenant `default`.

use anyhow::Context;
use portcullis_client::{Client, Credential, Kind, v1};
use portcullis_wire::wire_duration;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

const SCHEMA: &str = include_str!("sample.zed");
const RELATIONSHIPS: &str = "
    group:oncall#member@user:alice group:oncall#member@user:erin
    group:leads#member@user:bob group:leads#member@user:carol group:security#member@user:dana
    group:engineering#member@group:oncall#member group:engineering#member@group:leads#member
    group:contractors#member@user:frank
    folder:engineering#parent@folder:company folder:finance#parent@folder:company
    document:runbook#parent@folder:engineering document:roadmap#parent@folder:engineering
    document:budget#parent@folder:finance document:handbook#parent@folder:company
    document:roadmap#owner@user:carol folder:engineering#reader@group:security#member
    database:orders#parent@environment:production database:billing#parent@environment:production
    database:sandbox#parent@environment:staging";
/// Each role and its permissions.
const ROLES: [(&str, &str); 4] = [
    ("viewer", "document#view folder#view"),
    ("editor", "document#view document#edit folder#view"),
    ("db-reader", "database#query"),
    ("db-admin", "database#query database#write database#migrate"),
];
/// The subject, role, scope and reason of each standing grant.
const GRANTS: [[&str; 4]; 6] = [
    ["group:engineering#member", "editor", "folder:engineering", "The team's own documents"],
    ["group:engineering#member", "db-admin", "environment:staging", "Staging is open to all engineers"],
    ["user:alice", "viewer", "document:handbook", "Onboarding"],
    ["user:carol", "viewer", "folder:finance", "Budget planning"],
    ["user:erin", "viewer", "document:budget", "Cost report for the migration"],
    ["user:frank", "viewer", "folder:engineering", "Contract for the documentation"],
];
/// The subject, role, scope and reason of each right, which applies when callers are authenticated.
const RIGHTS: [[&str; 4]; 4] = [
    ["user:bob", "reviewer", "tenant:default", "Decides requests"],
    ["user:carol", "reviewer", "tenant:default", "Decides requests"],
    ["user:dana", "reviewer", "tenant:default", "Decides requests"],
    // A verifiable export covers every tenant.
    ["user:dana", "auditor", "tenant:system", "Audits the cluster"],
];
/// The id, requester, entitlement, scope, ticket and reason of each request.
const REQUESTS: [[&str; 6]; 3] = [
    ["alice-orders", "user:alice", "production-read", "database:orders", "", "Find the orders that failed overnight"],
    [
        "erin-billing",
        "user:erin",
        "production-admin",
        "database:billing",
        "OPS-1042",
        "Add the missing index that slows invoices down",
    ],
    [
        "alice-budget",
        "user:alice",
        "finance-documents",
        "document:budget",
        "",
        "Compare the database costs with the plan",
    ],
];

/// Loads the sample, and returns `false` if the tenant already has a schema or roles.
pub(super) async fn load(client: &Client, is_secure: bool) -> anyhow::Result<bool> {
    let has_schema = match client.read_schema(v1::ReadSchemaRequest::default()).await {
        Err(error) if error.kind() == Kind::NotFound => false,
        found => !found?.schema.is_empty(),
    };
    if has_schema || !client.list_roles(v1::ListRolesRequest::default()).await?.roles.is_empty() {
        return Ok(false);
    }
    define(client).await.context("cannot load the sample")?;
    act(client, is_secure).await.context("cannot load the sample's requests")?;
    Ok(true)
}

async fn define(client: &Client) -> anyhow::Result<()> {
    client.write_schema(v1::WriteSchemaRequest { schema: SCHEMA.into(), ..Default::default() }).await?;
    let operation = v1::relationship_update::Operation::Touch.into();
    let updates =
        words(RELATIONSHIPS).into_iter().map(|relationship| v1::RelationshipUpdate { operation, relationship });
    client
        .write_relationships(v1::WriteRelationshipsRequest { updates: updates.collect(), ..Default::default() })
        .await?;
    for (id, permissions) in ROLES {
        client
            .create_role(v1::CreateRoleRequest { id: id.into(), permissions: words(permissions), ..Default::default() })
            .await?;
    }
    let rights = RIGHTS.map(|right| ("system", right));
    for (tenant, [subject, role, scope, reason]) in GRANTS.map(|grant| ("default", grant)).into_iter().chain(rights) {
        let [tenant, subject, role, scope] = [tenant, subject, role, scope].map(str::to_owned);
        client
            .create_grant(v1::CreateGrantRequest {
                tenant,
                subject,
                role,
                scope,
                options: Some(because(reason)),
                ..Default::default()
            })
            .await?;
    }
    for entitlement in entitlements() {
        client
            .create_entitlement(v1::CreateEntitlementRequest { entitlement: Some(entitlement), ..Default::default() })
            .await?;
    }
    for (subject, score) in [("user:alice", 12), ("user:erin", 55), ("user:frank", 90)] {
        client.set_risk_score(v1::SetRiskScoreRequest { subject: subject.into(), score, ..Default::default() }).await?;
    }
    Ok(())
}

async fn act(client: &Client, is_secure: bool) -> anyhow::Result<()> {
    for [id, requester, entitlement, scope, ticket, reason] in REQUESTS {
        let [id, entitlement, scope, ticket] = [id, entitlement, scope, ticket].map(str::to_owned);
        let request = v1::CreateAccessRequestRequest {
            id,
            entitlement,
            scope,
            ticket,
            options: Some(because(reason)),
            ..Default::default()
        };
        client.on_behalf_of(&requester.parse()?)?.create_access_request(request).await?;
    }
    let approval = v1::ReviewAccessRequestRequest {
        id: "erin-billing".into(),
        verdict: v1::Verdict::Approve.into(),
        options: Some(because("I checked the migration on staging")),
        ..Default::default()
    };
    if is_secure {
        // The administrator submitted the request, so it cannot also approve it in another name.
        let created = client
            .create_api_key(v1::CreateApiKeyRequest { subject: "user:carol".into(), ..Default::default() })
            .await?;
        client.with_credential(Credential::new(created.key))?.review_access_request(approval).await?;
        let id = created.api_key.unwrap_or_default().id;
        client.revoke_api_key(v1::RevokeApiKeyRequest { id, ..Default::default() }).await?;
    } else {
        client.on_behalf_of(&"user:carol".parse()?)?.review_access_request(approval).await?;
    }
    let review = v1::CreateAccessReviewRequest {
        id: "quarterly-viewers".into(),
        filter: Some(v1::GrantFilter { role: "viewer".into(), ..Default::default() }),
        reviewers: words("group:leads#member"),
        until: Some(v1::create_access_review_request::Until::Duration(wire_duration(14 * DAY_MS))),
        options: Some(because("Quarterly review of read access to documents")),
        ..Default::default()
    };
    client.create_access_review(review).await?;
    let lock = v1::CreateLockRequest {
        target: "user:frank".into(),
        options: Some(because("Laptop reported stolen")),
        ..Default::default()
    };
    client.create_lock(lock).await?;
    Ok(())
}

fn entitlements() -> [v1::Entitlement; 4] {
    let base = |id: &str, role: &str, scope: &str, who: &str, minutes: u64| v1::Entitlement {
        id: id.into(),
        role: role.into(),
        scope: scope.into(),
        who: words(who),
        default_duration: Some(wire_duration(minutes * MINUTE_MS / 2)),
        max_duration: Some(wire_duration(minutes * MINUTE_MS)),
        max_total: Some(wire_duration(2 * minutes * MINUTE_MS)),
        justification: "text".into(),
        strict: Some(true),
        ..Default::default()
    };
    let approvals = |approvals, reviewers: &str| {
        vec![v1::ReviewStep {
            alternatives: vec![v1::ReviewAlternative { approvals, denials: 1, reviewers: words(reviewers) }],
        }]
    };
    let production = "environment:production";
    let engineers = "group:engineering#member";
    let oncall = "group:oncall#member";
    let leads = "group:leads#member";
    [
        base("production-read", "db-reader", production, engineers, 240),
        v1::Entitlement {
            steps: approvals(2, leads),
            justification: "ticket:OPS-[0-9]+".into(),
            ..base("production-admin", "db-admin", production, oncall, 60)
        },
        v1::Entitlement {
            steps: approvals(1, leads),
            ..base("finance-documents", "viewer", "folder:finance", engineers, 480)
        },
        v1::Entitlement {
            steps: approvals(1, "group:security#member"),
            emergency: true,
            ..base("production-emergency", "db-admin", production, oncall, 30)
        },
    ]
}

fn because(reason: &str) -> v1::WriteOptions {
    v1::WriteOptions { reason: reason.to_owned(), ..Default::default() }
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}
