//! A scan of relationship keys that seeks past the ranges that a filter excludes.

use portcullis_model::{
    ObjectKey, RelationName, Relationship, SubjectFilter, SubjectIdSelector, TenantId, TupleFilter, TypeName,
};

use crate::state::cursor::{Cursor, Seekable, after_all};
use crate::state::reads::StoreError;
use crate::state::tables::relationships::{TUPLE, TUPLE_BY_SUBJECT, parse_suffix, place};

/// An order in which relationships are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::state) enum Order {
    /// By resource type, resource ID, relation and subject.
    Resource,
    /// By subject, relation and resource.
    Subject,
}

pub(super) enum ScanOutcome {
    Match,
    Miss,
    End,
}

pub(super) struct Scan<'a> {
    pub(super) order: Order,
    /// The number of keys examined.
    pub(super) steps: usize,
    cursor: Cursor<'a>,
    fields: [Field; 4],
    /// The suffix of the last match.
    current: Vec<u8>,
    /// The smallest suffix that has not been ruled out.
    target: Vec<u8>,
}

/// The filter's condition on one field of a key.
struct Field {
    terminator: u8,
    /// The bytes that the field may start with, in ascending order. Any field matches if there are none.
    starts: Vec<Vec<u8>>,
    userset: Userset,
}

/// The condition on the relation of a subject.
enum Userset {
    Any,
    Never,
    Of(RelationName),
}

impl Order {
    /// Returns the order in which a command with a limit selects relationships. Commands depend on it, so it must not
    /// change.
    pub(in crate::state) fn of_commands(filter: &TupleFilter) -> Self {
        match (&filter.subject, &filter.resource_type) {
            (Some(_), None) => Self::Subject,
            (Some(subject), Some(_)) if filter.resource_key.is_none() && subject.whole().is_some() => Self::Subject,
            _ => Self::Resource,
        }
    }

    pub(in crate::state) fn suffix(self, relationship: &Relationship) -> Vec<u8> {
        let Relationship { resource, relation, subject } = relationship;
        match self {
            Self::Resource => place(relationship).into_bytes(),
            Self::Subject => format!("{subject}\0{relation}\0{resource}\0").into_bytes(),
        }
    }
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        rows: &'a dyn Seekable,
        tenant: &TenantId,
        filter: &TupleFilter,
        order: Order,
        from: &[u8],
    ) -> Self {
        let id = match (&filter.resource_key, &filter.resource_prefix) {
            (None, Some(prefix)) => Field::starting(vec![prefix.as_str().into()]),
            (key, _) => Field::exactly(key.as_ref().map(ObjectKey::as_str), 0),
        };
        let object_type = filter.resource_type.as_ref().map(TypeName::as_str);
        let relation = Field::exactly(filter.relation.as_ref().map(RelationName::as_str), 0);
        let subject = filter.subject.as_ref().map_or_else(|| Field::starting(Vec::new()), Field::subject);
        let keys = rows.key_space();
        let (table, fields) = match order {
            Order::Resource => (TUPLE.prefix(keys, tenant), [Field::exactly(object_type, 0), id, relation, subject]),
            Order::Subject => {
                (TUPLE_BY_SUBJECT.prefix(keys, tenant), [subject, relation, Field::exactly(object_type, b':'), id])
            }
        };
        // The bounds keep RocksDB from stepping over deleted rows that the filter excludes.
        let mut first: Vec<u8> = Vec::new();
        let mut last: Vec<u8> = Vec::new();
        for field in &fields {
            first.extend(field.starts.first().into_iter().flatten());
            last.extend(field.starts.last().into_iter().flatten());
            // Later fields narrow the range only while every earlier one has exactly one value.
            if !matches!(&field.starts[..], [only] if only.last() == Some(&field.terminator)) {
                break;
            }
        }
        let cursor = rows.cursor(&table, Some(&after_all(&last)));
        Self { order, steps: 0, cursor, fields, current: Vec::new(), target: first.max(from.to_vec()) }
    }

    /// Examines the next key that has not been ruled out.
    pub(super) fn step(&mut self) -> Result<ScanOutcome, StoreError> {
        let Some(suffix) = self.cursor.advance(&self.target)? else { return Ok(ScanOutcome::End) };
        self.steps += 1;
        if let Some(target) = next_possible(&self.fields, suffix) {
            self.target = target;
            return Ok(ScanOutcome::Miss);
        }
        suffix.clone_into(&mut self.current);
        suffix.clone_into(&mut self.target);
        // No key is a prefix of another, so this rules out only the current one.
        self.target.push(u8::MAX);
        Ok(ScanOutcome::Match)
    }

    /// Rules out the suffixes before `target`.
    pub(super) fn skip_to(&mut self, target: Vec<u8>) {
        if target > self.target {
            self.target = target;
        }
    }

    /// Returns whether any suffix before `end` is still to be examined.
    pub(super) fn is_before(&self, end: &[u8]) -> bool {
        *self.target < *end
    }

    /// Returns the relationship of the last match.
    pub(super) fn relationship(&self) -> Result<Relationship, StoreError> {
        parse_suffix(&self.current, self.order).ok_or_else(|| StoreError::malformed(&self.current))
    }

    /// Returns the value of the last match, if it has a row.
    pub(super) fn value(&mut self) -> Result<Option<&[u8]>, StoreError> {
        self.cursor.value()
    }
}

/// Returns `None` if a suffix matches, and otherwise a greater suffix before which none can.
fn next_possible(fields: &[Field], suffix: &[u8]) -> Option<Vec<u8>> {
    let mut start = 0;
    for field in fields {
        let (before, rest) = suffix.split_at(start);
        if !field.starts.is_empty() && !field.starts.iter().any(|expected| rest.starts_with(expected)) {
            // Without a later candidate for this field, an earlier field must change.
            let later = field.starts.iter().find(|expected| expected.as_slice() > rest);
            return Some(later.map_or_else(|| after_all(before), |expected| [before, expected].concat()));
        }
        // A malformed key is reported when it is parsed.
        let text = &rest[..memchr::memchr(field.terminator, rest)?];
        start += text.len() + 1;
        if !field.userset.allows(text) {
            return Some(after_all(&suffix[..start]));
        }
    }
    None
}

impl Field {
    fn starting(starts: Vec<Vec<u8>>) -> Self {
        Self { terminator: 0, starts, userset: Userset::Any }
    }

    fn exactly(text: Option<&str>, terminator: u8) -> Self {
        let starts = text.map(|text| [text.as_bytes(), &[terminator]].concat());
        Self { terminator, ..Self::starting(starts.into_iter().collect()) }
    }

    fn subject(filter: &SubjectFilter) -> Self {
        let object_type = &filter.object_type;
        let starts = match (filter.whole(), &filter.which) {
            (Some(subject), _) => vec![format!("{subject}\0")],
            (None, Some(SubjectIdSelector::One(id))) => {
                vec![format!("{object_type}:{id}\0"), format!("{object_type}:{id}#")]
            }
            (None, Some(SubjectIdSelector::Wildcard)) => vec![format!("{object_type}:*\0")],
            (None, None) => vec![format!("{object_type}:")],
        };
        let userset = match &filter.relation {
            None => Userset::Any,
            Some(None) => Userset::Never,
            Some(Some(relation)) => Userset::Of(relation.clone()),
        };
        Self { userset, ..Self::starting(starts.into_iter().map(String::into_bytes).collect()) }
    }
}

impl Userset {
    fn allows(&self, subject: &[u8]) -> bool {
        let relation = || memchr::memchr(b'#', subject).map(|at| &subject[at + 1..]);
        match self {
            Self::Any => true,
            Self::Never => relation().is_none(),
            Self::Of(expected) => relation() == Some(expected.as_str().as_bytes()),
        }
    }
}
