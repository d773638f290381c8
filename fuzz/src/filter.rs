//! The text form of relationship filters.

use portcullis_model::{ObjectKey, Prefix, Relationship, RelationshipFilter, TupleFilter};

/// The input is a filter and, on a second line, a relationship to match against it.
pub(crate) fn run(input: &[u8]) {
    let Some(text) = crate::text(input) else { return };
    let (text, relationship) = text.split_once('\n').unwrap_or((text, ""));
    let older = text.parse::<RelationshipFilter>().ok();
    if let Some(older) = &older {
        assert_eq!(older.to_string(), TupleFilter::from(older).to_string());
        assert_eq!(text.parse(), Ok(TupleFilter::from(older)));
    }
    let Ok(filter) = text.parse::<TupleFilter>() else { return };
    let printed = filter.to_string();
    // The ASCII spellings are printed in the canonical form.
    assert!(printed == text || text.contains(['*', '…']), "{text} is printed as {printed}");
    assert_eq!(filter.simple(), older, "{text}");
    assert_valid(&filter);
    if let Ok(relationship) = relationship.parse::<Relationship>() {
        let selected = filter.matches(&relationship);
        assert!(older.is_none_or(|older| older.matches(&relationship) == selected), "{text} of {relationship}");
    }
}

/// Checks that a filter from any source round-trips through text, unless its text form is ambiguous.
pub(crate) fn assert_valid(filter: &TupleFilter) {
    let ids =
        [filter.resource_key.as_ref().map(ObjectKey::as_str), filter.resource_prefix.as_ref().map(Prefix::as_str)];
    let two = ids.iter().flatten().count() == 2;
    let mixed =
        ids.iter().flatten().any(|id| id.contains('@')) && (filter.relation.is_none() || filter.subject.is_none());
    if !two && !mixed {
        let text = filter.to_string();
        assert_eq!(text.parse().as_ref(), Ok(filter), "{text}");
    }
}
