use std::cell::{Cell, RefCell};

use portcullis_model::{Qualifier, Revision, Tuple, TupleFilter};
use portcullis_schema::Schema;
use proptest::collection::vec;
use proptest::prelude::{Strategy, prop_oneof};
use proptest::sample::select;

use super::*;
use crate::memory::Memory;
use crate::script::{Machine, play};
use crate::tests::histories::runner;
use crate::{Applied, Envelope, Fatal, State};

const START: &str = "in system
initialise 00112233445566778899aabbccddeeff 1
in default";
const ROLE: &str = "create-role viewer document#view";

thread_local! {
    /// The rule's reads for the last change.
    static READS: Cell<usize> = const { Cell::new(0) };
}

/// Counts reads, except for the schema and `has_roles`, which storage reads once for a change.
struct Counted<'a>(&'a Memory);

impl Counted<'_> {
    fn read(&self) -> &Memory {
        READS.set(READS.get() + 1);
        self.0
    }
}

impl GraphSource for Counted<'_> {
    fn schema_of(&self, tenant: &TenantId) -> Read<Option<Schema>> {
        self.0.schema_of(tenant)
    }

    fn qualifier_of(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>> {
        self.read().qualifier_of(tenant, relationship)
    }

    fn tuples_of(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>> {
        self.read().tuples_of(tenant, filter, max)
    }
}

impl Holdings for Counted<'_> {
    fn roles_of(&self, tenant: &TenantId) -> Read<Vec<Role>> {
        Ok(self.read().roles(tenant))
    }

    fn has_roles(&self, tenant: &TenantId) -> Read<bool> {
        Ok(!self.0.roles(tenant).is_empty())
    }

    fn grants_of(&self, tenant: &TenantId, filter: &GrantFilter, max: usize) -> Read<Vec<Grant>> {
        self.read().live_grants(tenant, filter, max)
    }

    fn holders_of(&self, tenant: &TenantId, prefixes: &BTreeSet<String>, max: usize) -> Read<BTreeSet<Subject>> {
        let grants = self.grants_of(tenant, &GrantFilter::default(), usize::MAX)?;
        let mut holders: BTreeSet<_> = grants.into_iter().map(|grant| grant.subject).collect();
        holders.retain(|holder| prefixes.iter().any(|prefix| holder.to_string().starts_with(prefix)));
        Ok(holders.into_iter().take(max).collect())
    }
}

/// Records each self-expansion and its cause, and checks that a separate search for each relationship finds the same.
struct Noting<'a> {
    memory: Memory,
    noted: &'a RefCell<Vec<String>>,
}

impl Machine for Noting<'_> {
    type State = Memory;

    fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
        let before = self.memory.clone();
        let applied = self.memory.apply(revision, envelope)?;
        let [before, after] = [&before, &self.memory].map(Counted);
        let expected = expansion_with(&before, &after, &applied.change, |_, search, relationship| {
            GroupSearch::new(search.person, search.tenant)?.gives_access(relationship)
        })?;
        READS.set(0);
        let found = expansion(&before, &after, &applied.change)?;
        assert_eq!(found, expected, "at revision {revision}");
        for Gain { who, through } in found {
            let is_actor = Subject::Object(who.clone()) == *applied.change.actor.person();
            let whose = if is_actor { String::new() } else { format!(" for {who}") };
            self.noted.borrow_mut().push(format!("{revision} {through}{whose}"));
        }
        Ok(applied)
    }

    fn state(&self) -> &Memory {
        &self.memory
    }
}

#[test]
fn self_expansion_is_detected_through_grants_roles_and_groups() {
    let script = "clock 2026-11-01T12:00:00Z 250
in system
initialise 00112233445566778899aabbccddeeff 1
in default
as user:root
create-role viewer document#view
create-role editor document#edit
create-grant g1 user:alice viewer document:plan
create-grant g2 user:root viewer document:plan
update-role viewer document#view document#edit
update-role viewer document#view
update-role editor document#view
write-relationships create group:eng#member@user:root
create-grant g3 group:eng#member editor folder:q3
update-role editor document#view document#share
write-relationships create group:eng#member@user:alice
as user:alice for user:root
create-grant g4 user:root viewer folder:q3
as user:bob
write-relationships create group:eng#member@user:bob
revoke-grants g1
as internal node:1
create-grant g5 node:1 viewer folder:q3
as user:root
write-relationships create group:eng#member@group:ops#member
as user:cy
write-relationships create group:ops#member@user:cy
write-relationships create group:eng#member@user:cy
as user:dee
write-relationships create group:own#member@user:dee
write-relationships create group:ops#member@group:own#member";
    let noted = RefCell::default();
    println!("{}", play(script, || Noting { memory: Memory::default(), noted: &noted }).unwrap());
    let expected = ["5 grant:g2", "6 role:viewer", "10 grant:g3", "11 role:editor", "13 grant:g4", "14 group:eng"];
    assert_eq!(noted.into_inner(), [&expected[..], &["18 group:ops", "21 group:ops"]].concat());
}

#[test]
fn a_change_of_the_configuration_that_cancels_a_request_hides_nothing() {
    let script = "in system
initialise 00112233445566778899aabbccddeeff 1
in default
create-role viewer document#view
create-grant g user:me viewer document:plan
create-entitlement e viewer document:plan user:ann step 1_of_user:boss
as user:ann
request r e user:ann viewer document:plan
as user:me
apply-configuration update-role viewer document#edit && delete-entitlement e";
    let noted = RefCell::default();
    let played = play(script, || Noting { memory: Memory::default(), noted: &noted }).unwrap();
    assert!(played.contains("pending"), "{played}");
    assert_eq!(noted.into_inner(), ["6 role:viewer"], "{played}");
}

#[test]
fn every_gain_of_every_author_is_found() {
    let script = format!(
        "{START}
{ROLE}
create-role editor document#edit
create-grant g1 group:eng#member viewer document:plan
create-grant g2 group:ops#member editor document:plan
as user:ann
write-relationships create group:eng#member@user:ann create group:ops#member@user:ann
apply-configuration update-role viewer document#* && update-role editor document#*
as user:bob
create-grant g3 group:idp#member viewer document:plan
require token-groups group:idp
create-grant g4 group:idp#member viewer document:memo
require token-groups group:idp
write-relationships create group:eng#member@group:idp#member
require token-groups group:idp
write-relationships create group:idp#member@user:bob
as service:portal for user:cy
create-grant g5 service:portal viewer document:plan"
    );
    let own = ["6 group:eng", "6 group:ops", "7 role:editor", "7 role:viewer"];
    let by_token = ["9 grant:g4", "10 group:eng", "11 group:idp"];
    assert_eq!(expansions(&script), [&own[..], &by_token, &["12 grant:g5 for service:portal"]].concat());
}

/// Plays a script in which nothing is refused, and returns its self-expansions.
fn expansions(script: &str) -> Vec<String> {
    let noted = RefCell::default();
    let played = play(script, || Noting { memory: Memory::default(), noted: &noted }).unwrap();
    assert!(!played.contains("REFUSED"), "{played}");
    noted.into_inner()
}

fn schema(view: &str) -> String {
    let directive = if view.contains("granted") { "use grants" } else { "" };
    format!(
        "write-schema {directive} caveat c(k int) {{ k == 1 }} definition user {{}} \
         definition group {{ relation member: user | user with c | group#member }} \
         definition folder {{ relation parent: folder relation viewer: user | group#member \
           relation banned: user | group#member permission view = {view} }} \
         definition document {{ relation parent: folder relation viewer: user | user:* | group#member | folder#view \
           permission view = viewer + parent.any(view) }}"
    )
}

/// Generates grants to `holders`, and writes of `rows`, with a digit for each `?`.
fn history(holders: &'static [&'static str], rows: &'static [&'static str]) -> impl Strategy<Value = String> {
    let numbered = |patterns: &'static [&'static str]| {
        (select(patterns), 0..3_u8, 0..3_u8)
            .prop_map(|(pattern, a, b)| pattern.replacen('?', &a.to_string(), 1).replace('?', &b.to_string()))
    };
    let update = (0..3_u8, numbered(rows)).prop_map(|(kind, row)| match kind {
        0 => format!("delete {}", row.trim_end_matches("[c]")),
        _ => format!("touch {row}"),
    });
    // A larger change has higher limits.
    let padding = select(vec!["", "", "touch group:pad#member@user:pSTEP-{1..40}"]);
    let write = (vec(update, 1..5), padding)
        .prop_map(|(updates, padding)| format!("write-relationships {} {padding}", updates.join(" ")));
    let grant = numbered(holders).prop_map(|holder| format!("create-grant gSTEP {holder} viewer document:plan"));
    vec((0..3_u8, prop_oneof![6 => write, 1 => grant]), 10..40).prop_map(|steps| {
        let lines = steps.iter().enumerate().map(|(step, (author, command))| {
            format!("as user:u{author}\n{}", command.replace("STEP", &step.to_string()))
        });
        lines.collect::<Vec<_>>().join("\n")
    })
}

#[test]
fn shortcuts_change_no_alert() {
    static HOLDERS: [&str; 6] =
        ["user:u?", "group:g?#member", "folder:f?#view", "folder:f?#viewer", "document:d?#view", "document:d?#viewer"];
    static ROWS: [&str; 12] = [
        "group:g?#member@user:u?",
        "group:g?#member@group:g?#member",
        "folder:f?#parent@folder:f?",
        "document:d?#parent@folder:f?",
        "group:g?#member@user:u?[c]",
        "folder:f?#viewer@user:u?",
        "folder:f?#viewer@group:g?#member",
        "folder:f?#banned@user:u?",
        "folder:f?#banned@group:g?#member",
        "document:d?#viewer@group:g?#member",
        "document:d?#viewer@folder:f?#view",
        "document:d?#viewer@user:*",
    ];
    let views = [
        "viewer + parent.any(view)",
        "(viewer + parent.any(view)) - banned",
        "viewer - parent.any(view)",
        "viewer + parent.all(view)",
        "viewer & parent.any(viewer)",
        "(viewer + granted) - banned",
    ];
    let tenants = views.map(|view| (schema(view), history(&HOLDERS, &ROWS)));
    for (schema, histories) in tenants.into_iter().chain([(String::new(), history(&HOLDERS[..2], &ROWS[..4]))]) {
        let start = format!("{START}\n{schema}\n{ROLE}");
        assert!(expansions(&start).is_empty());
        let noted = RefCell::default();
        let tested = runner(60).run(&histories, |history| {
            play(&format!("{start}\n{history}"), || Noting { memory: Memory::default(), noted: &noted }).unwrap();
            Ok(())
        });
        tested.unwrap();
        let joins = noted.into_inner().iter().filter(|by| !by.contains("grant:")).count();
        assert!(joins >= 10, "only {joins} alerts under `{schema}`");
    }
}

/// Returns the most reads that writing or deleting `rows` takes, after `setup`, in a chain of folders.
fn reads(setup: &str, author: &str, rows: &str) -> usize {
    let write = format!(
        "{START}\n{setup}
for 1..7 write-relationships create folder:f{{n}}#parent@folder:f{{n-1}}
as {author}
write-relationships create {rows}"
    );
    let [written, deleted] = [write.clone(), format!("{write}\nwrite-relationships delete {rows}")].map(|script| {
        assert!(expansions(&script).is_empty(), "{script}");
        READS.get()
    });
    written.max(deleted)
}

#[test]
fn reads_do_not_grow_with_the_rows_of_a_change() {
    let grants = |holder: &str| format!("{ROLE}\ncreate-grant g {holder} viewer document:plan");
    let folders = schema("viewer + parent.any(view)") + "\nwrite-relationships create folder:f0#viewer@user:owner";
    // The last number is the limit for a service account, which has no relationships.
    let cases = [
        ("user:ann", "document:d?#parent@folder:f7", 1),
        ("user:ann", "group:g1#member@group:n?#member", 1),
        ("group:g1#member", "group:g1#member@user:u?", 0),
        ("group:g1#member", "document:d?#parent@folder:f7", 1),
        ("group:g1#member", "folder:n?#parent@folder:f7", 1),
        ("group:g1#member", "document:d?#viewer@group:g1#member", 1),
        ("group:g1#member", "document:d?#viewer@user:owner", 0),
        ("group:g1#member", "group:g1#member@group:n?#member", 3),
        ("folder:f1#view", "document:d?#parent@folder:f7", 1),
        ("folder:f1#view", "folder:n?#parent@folder:f7", 3),
        ("document:d1#viewer", "document:n?#parent@folder:f7", 3),
    ];
    for (holder, rows, service_max) in cases {
        let setup = format!("{folders}\n{}", grants(holder));
        for (ids, owner_max) in [("1", 6), ("{1..200}", 30)] {
            let rows = rows.replace('?', ids);
            for (author, max) in [("user:service", service_max), ("user:owner", owner_max)] {
                let count = reads(&setup, author, &rows);
                assert!(count <= max, "{count} reads for {rows} by {author}, with a grant to {holder}");
            }
        }
    }
    let schemaless = grants("group:g1#member");
    assert_eq!(reads(&schemaless, "user:service", "document:d{1..200}#parent@folder:f7"), 0);
    assert_eq!(reads(&schemaless, "user:service", "group:g1#member@group:n{1..200}#member"), 3);
}

#[test]
fn groups_are_searched_only_in_a_tenant_that_has_a_role() {
    assert_eq!(reads("", "user:root", "group:eng#member@user:root"), 0);
    assert!(reads(ROLE, "user:root", "group:eng#member@user:root") > 0);
}
