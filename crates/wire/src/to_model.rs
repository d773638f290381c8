//! Conversions from messages to the model.

use std::collections::BTreeMap;
use std::error::Error;
use std::num::NonZeroU64;
use std::str::FromStr;

use data_encoding::HEXLOWER_PERMISSIVE;
use portcullis_model::{
    ConsistencyToken, Context, GrantFilter, IdempotencyKey, NameError, Prefix, Quota, Reason, Subject, SubjectFilter,
    SubjectIdSelector, TenantId, Timestamp, TupleFilter, limit,
};

use crate::error::FieldError;
use crate::v1;

/// Parses a field.
pub fn field<T: FromStr<Err: Error>>(name: &str, text: &str) -> Result<T, FieldError> {
    text.parse().map_err(|error: T::Err| {
        let source = error.source().map_or_default(|source| format!(": {source}"));
        FieldError::new(name, format!("{error}{source}"))
    })
}

/// Parses a caveat context. An empty string is an empty context.
pub fn context(name: &str, text: &str) -> Result<Context, FieldError> {
    if text.is_empty() { Ok(Context::default()) } else { field(name, text) }
}

/// Parses a field that may be empty.
pub fn optional<T: FromStr<Err = NameError>>(name: &str, text: &str) -> Result<Option<T>, FieldError> {
    if text.is_empty() { Ok(None) } else { field(name, text).map(Some) }
}

/// Parses every item of a repeated field.
pub fn fields<T: FromStr<Err = NameError>, C: FromIterator<T>>(name: &str, texts: &[String]) -> Result<C, FieldError> {
    texts.iter().enumerate().map(|(index, text)| field(&format!("{name}[{index}]"), text)).collect()
}

/// Parses the tenant of a request. An empty string is the default tenant.
pub fn tenant(text: &str) -> Result<TenantId, FieldError> {
    Ok(optional("tenant", text)?.unwrap_or_else(TenantId::default_tenant))
}

/// Parses quota changes. A quota that is set maps to its limit, and one that is lifted maps to `None`.
pub fn quotas(set: Option<&v1::Quotas>, lifted: &[String]) -> Result<BTreeMap<Quota, Option<u64>>, FieldError> {
    let set = set.copied().unwrap_or_default();
    let most = |quota| match quota {
        Quota::Grants => set.grants,
        Quota::Relationships => set.relationships,
        Quota::StorageBytes => set.storage_bytes,
        Quota::WritesPerSecond => set.writes_per_second,
        Quota::ChecksPerSecond => set.checks_per_second,
        Quota::Watchers => set.watchers,
    };
    let mut changed: BTreeMap<_, _> =
        Quota::ALL.into_iter().filter_map(|quota| Some((quota, Some(most(quota)?)))).collect();
    for (index, name) in lifted.iter().enumerate() {
        let path = format!("lifted[{index}]");
        if changed.insert(field(&path, name)?, None).is_some() {
            return Err(FieldError::new(path, format!("`{name}` is named twice: set it, or lift it")));
        }
    }
    if changed.is_empty() {
        return Err(FieldError::new("quotas", "no quota is given: set or lift at least one"));
    }
    Ok(changed)
}

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Reflects every write acknowledged by any node.
    Linearizable,
    /// Like `Linearizable`, but denies instead of waiting if a pending write affects the result.
    FailClosed,
    /// At least as fresh as a consistency token.
    AtLeast(ConsistencyToken),
    /// Exactly at the revision of a consistency token.
    Exactly(ConsistencyToken),
    /// Exactly at a point in time.
    ExactlyAt(Timestamp),
    /// The node's current state, which may be stale.
    MinimizeLatency,
}

/// Parses the consistency level of a request. The default is linearizable.
pub fn freshness(consistency: Option<&v1::Consistency>) -> Result<Freshness, FieldError> {
    use v1::consistency::Mode;
    match consistency.and_then(|consistency| consistency.mode.as_ref()) {
        None | Some(Mode::Linearizable(_) | Mode::FailClosed(false) | Mode::MinimizeLatency(false)) => {
            Ok(Freshness::Linearizable)
        }
        Some(Mode::FailClosed(true)) => Ok(Freshness::FailClosed),
        Some(Mode::AtLeastAsFresh(token)) => Ok(Freshness::AtLeast(field("consistency.at_least_as_fresh", token)?)),
        Some(Mode::AtExact(token)) => Ok(Freshness::Exactly(field("consistency.at_exact", token)?)),
        Some(Mode::AtExactTime(time)) => Ok(Freshness::ExactlyAt(timestamp("consistency.at_exact_time", time)?)),
        Some(Mode::MinimizeLatency(true)) => Ok(Freshness::MinimizeLatency),
    }
}

/// Parses the pagination of a list request into the page size and the cursor to continue after.
pub fn page(page_size: u32, page_token: &str) -> Result<(usize, Option<Vec<u8>>), FieldError> {
    let size = usize::try_from(page_size).unwrap_or(usize::MAX);
    let size = if size == 0 { limit::PAGE_DEFAULT } else { size };
    if size > limit::PAGE_MAX {
        let problem = format!("`{size}` is too large: the maximum is {}", limit::PAGE_MAX);
        return Err(FieldError::new("page_size", problem));
    }
    if page_token.is_empty() {
        return Ok((size, None));
    }
    let malformed = || {
        FieldError::new(
            "page_token",
            format!("`{page_token}` is not a cursor: give the token from the previous page, unchanged"),
        )
    };
    Ok((size, Some(HEXLOWER_PERMISSIVE.decode(page_token.as_bytes()).map_err(|_| malformed())?)))
}

/// Parses the reason of a write.
pub fn reason(options: Option<&v1::WriteOptions>) -> Result<Option<Reason>, FieldError> {
    optional("options.reason", options.map_or("", |options| options.reason.as_str()))
}

/// Parses the idempotency key of a write.
pub fn idempotency_key(options: Option<&v1::WriteOptions>) -> Result<Option<IdempotencyKey>, FieldError> {
    optional("options.idempotency_key", options.map_or("", |options| options.idempotency_key.as_str()))
}

/// Parses a relationship filter.
pub fn relationship_filter(filter: Option<&v1::RelationshipFilter>) -> Result<TupleFilter, FieldError> {
    let Some(filter) = filter else { return Ok(TupleFilter::default()) };
    if filter.resource_type.is_empty() && !filter.resource_id.is_empty() {
        return Err(FieldError::new("filter.resource_type", "a resource id needs its type: give both"));
    }
    let prefix = filter.resource_id_prefix.as_str();
    let prefix = if prefix.is_empty() { None } else { Some(Prefix::new(prefix)) };
    let prefix = prefix.transpose().map_err(|error| FieldError::new("filter.resource_id_prefix", error.to_string()))?;
    let whole: Option<Subject> = optional("filter.subject", &filter.subject)?;
    let subject = match (whole, &filter.subject_filter) {
        (Some(_), Some(_)) => {
            return Err(FieldError::new(
                "filter.subject_filter",
                "`filter.subject` is also set: give only one of the two",
            ));
        }
        (Some(whole), None) => Some(SubjectFilter::from(&whole)),
        (None, filter) => filter.as_ref().map(subject_filter).transpose()?,
    };
    Ok(TupleFilter {
        resource_type: optional("filter.resource_type", &filter.resource_type)?,
        resource_key: optional("filter.resource_id", &filter.resource_id)?,
        resource_prefix: prefix,
        relation: optional("filter.relation", &filter.relation)?,
        subject,
    })
}

fn subject_filter(filter: &v1::SubjectFilter) -> Result<SubjectFilter, FieldError> {
    let which = match filter.subject_id.as_str() {
        "" => None,
        "*" => Some(SubjectIdSelector::Wildcard),
        id => Some(SubjectIdSelector::One(field("filter.subject_filter.subject_id", id)?)),
    };
    let relation = filter.relation.as_deref();
    let relation = relation.map(|relation| optional("filter.subject_filter.relation", relation)).transpose()?;
    Ok(SubjectFilter {
        object_type: field("filter.subject_filter.subject_type", &filter.subject_type)?,
        which,
        relation,
    })
}

/// Parses the metadata that a write passes to watchers.
pub fn metadata(options: Option<&v1::WriteOptions>) -> Result<Context, FieldError> {
    context("options.metadata", options.map_or("", |options| options.metadata.as_str()))
}

/// Parses a grant filter.
pub fn grant_filter(filter: Option<&v1::GrantFilter>) -> Result<GrantFilter, FieldError> {
    let Some(filter) = filter else { return Ok(GrantFilter::default()) };
    Ok(GrantFilter {
        subject: optional("filter.subject", &filter.subject)?,
        role: optional("filter.role", &filter.role)?,
        scope: optional("filter.scope", &filter.scope)?,
    })
}

/// The number of nanoseconds in a second, which is the exclusive upper bound of a `nanos` field.
const NANOS_END: i32 = 1_000_000_000;

/// Parses a timestamp, rounding down to milliseconds.
pub fn timestamp(name: &str, time: &prost_types::Timestamp) -> Result<Timestamp, FieldError> {
    let ms = whole_ms(time.seconds, time.nanos).map(Timestamp);
    ms.filter(|time| (Timestamp::MIN..=Timestamp::MAX).contains(time)).ok_or_else(|| {
        let given = format!("{} s {} ns", time.seconds, time.nanos);
        FieldError::new(name, format!("{given} is not a time between the years 1 and 9999"))
    })
}

/// Parses a positive duration into milliseconds.
pub fn duration_ms(name: &str, duration: &prost_types::Duration) -> Result<NonZeroU64, FieldError> {
    let ms = whole_ms(duration.seconds, duration.nanos).and_then(|ms| u64::try_from(ms).ok());
    ms.and_then(NonZeroU64::new).ok_or_else(|| {
        let given = format!("{} s {} ns", duration.seconds, duration.nanos);
        FieldError::new(name, format!("{given} is not a positive duration: give at least one millisecond"))
    })
}

fn whole_ms(seconds: i64, nanos: i32) -> Option<i64> {
    let ms = seconds.checked_mul(1_000)?.checked_add(i64::from(nanos) / 1_000_000)?;
    (0..NANOS_END).contains(&nanos).then_some(ms)
}
