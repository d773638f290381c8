use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

use super::*;

/// The files of lower layers in which every quoted upper-case word is a reason.
const LOWER_LAYERS: [&str; 16] = [
    include_str!("../../../../engine/machine/src/command/elevation/access_review/refusal.rs"),
    include_str!("../../../../engine/machine/src/command/elevation/refusal.rs"),
    include_str!("../../../../engine/machine/src/command/idp/refusal.rs"),
    include_str!("../../../../engine/machine/src/command/import/refusal.rs"),
    include_str!("../../../../engine/machine/src/command/openfga/refusal.rs"),
    include_str!("../../../../engine/machine/src/refusal.rs"),
    include_str!("../../../../engine/machine/src/command/shard/refusal.rs"),
    include_str!("../../../../engine/machine/src/command/witnessed.rs"),
    include_str!("../../../../cluster/node/src/read/check.rs"),
    include_str!("../../../transport/src/cluster_identity.rs"),
    include_str!("../../../transport/src/response_guard.rs"),
    include_str!("../../../transport/src/serving/answer.rs"),
    include_str!("../../../transport/src/serving/deadline.rs"),
    include_str!("../../../transport/src/serving/gzip.rs"),
    include_str!("../../../transport/src/serving/http2.rs"),
    include_str!("../../../transport/src/serving/request.rs"),
];

/// Returns the name of a code in `google.rpc.Code`.
fn spelled(code: Code) -> String {
    let name = format!("{code:?}");
    let words = name.chars().flat_map(|letter| letter.is_uppercase().then_some('_').into_iter().chain([letter]));
    format!("`{}`", words.skip(1).collect::<String>().to_uppercase())
}

#[test]
fn every_reason_of_a_lower_layer_is_declared() {
    let is_reason = |word: &&str| word.len() > 4 && word.bytes().all(|b| b.is_ascii_uppercase() || b == b'_');
    let named: BTreeSet<&str> = LOWER_LAYERS.iter().flat_map(|source| source.split('"')).filter(is_reason).collect();
    assert!(named.len() > 100, "too few reasons found in the sources: {named:?}");
    let declared: BTreeSet<&str> = reasons().map(|reason| reason.name).collect();
    let missing: Vec<_> = named.difference(&declared).collect();
    assert!(missing.is_empty(), "declare {missing:?} in `crates/api/service/src/reason/`");
}

#[test]
fn the_error_reference_is_current() {
    let mut page = format!(
        "# Errors\n\nGenerated from the declarations of the reasons; see [Contributing](../../CONTRIBUTING.md#generated-reference).\n\n{}",
        include_str!("introduction.txt")
    );
    for Section { title, notes, entries } in sections() {
        let notes: String = notes.iter().flat_map(|note| [note, "\n\n"]).collect();
        write!(page, "\n## {title}\n\n{notes}| Reason | Code | Meaning | Remedy |\n|---|---|---|---|\n").unwrap();
        for (Reason { name, codes }, meaning, remedy) in *entries {
            let codes = codes.iter().copied().map(spelled).collect::<Vec<_>>().join(" or ");
            writeln!(page, "| `{name}` | {codes} | {meaning} | {remedy} |").unwrap();
        }
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/errors.md");
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).unwrap() == page;
    assert!(is_current, "docs/reference/errors.md is outdated: run this test with UPDATE_REFERENCE=1");
}
