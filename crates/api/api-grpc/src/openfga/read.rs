//! `Read` and `ReadChanges`.

use portcullis_model::{GroupId, Revision, SubjectFilter, Timestamp, TupleFilter};
use portcullis_openfga::{Code, Error, field, name, token, tuple};
use portcullis_service::{Call, ChangePosition, ChangeQuery, Request, Service, TimedChange, TupleChanges};
use portcullis_wire::openfga::v1;
use portcullis_wire::wire_timestamp;

use super::Failure;

const TUPLES: &str = "tuples";
const CHANGES: &str = "changes";
/// The year 1, which Go's clients send for a time that is not set.
const GO_ZERO_TIME_S: i64 = -62_135_596_800;

pub(super) async fn tuples(service: &Service, request: Request<v1::ReadRequest>) -> Result<v1::ReadResponse, Failure> {
    let message = &request.message;
    let store = field::store_id(&message.store_id)?;
    if let Some(key) = &message.tuple_key {
        check_fields(key)?;
    }
    let max = field::page_size(message.page_size)?;
    let filter = message.tuple_key.as_ref().map_or(Ok(Some(TupleFilter::default())), filter)?;
    field::consistency(message.consistency)?;
    let after = token::decode(TUPLES, &message.continuation_token)?;
    let call = Call::new(service, request).await?;
    let Some(filter) = filter else { return Ok(v1::ReadResponse::default()) };
    let (tuples, next) = call.tuples(&store, &filter, after.as_deref(), max).await?;
    let timed = |(stored, time)| v1::Tuple { key: Some(tuple::key(&stored)), timestamp: Some(wire_timestamp(time)) };
    Ok(v1::ReadResponse {
        tuples: tuples.into_iter().map(timed).collect(),
        continuation_token: next.map_or_default(|next| token::encode(TUPLES, &next)),
    })
}

fn check_fields(v1::ReadRequestTupleKey { user, relation, object }: &v1::ReadRequestTupleKey) -> Result<(), Error> {
    field::user(user)?;
    let has_type = user.split_once(':').is_some_and(|(object_type, id)| !object_type.is_empty() && !id.is_empty());
    let is_valid = user.is_empty() || (has_type && !user.contains(|letter: char| letter.is_ascii_whitespace()));
    field::require(is_valid, "user", || format!("`{user}`: give `type:id`"))?;
    field::relation_and_object(relation, object)
}

/// Parses a filter. Returns `None` if no tuple can match it.
fn filter(key: &v1::ReadRequestTupleKey) -> Result<Option<TupleFilter>, Error> {
    let v1::ReadRequestTupleKey { user, relation, object } = key;
    let (object_type, id) = object.split_once(':').unwrap_or_default();
    if object_type.is_empty() || (id.is_empty() && user.is_empty()) {
        return Err(Code::Validation.error("a `tuple_key` needs an object `type:id`, or an object `type:` and a user"));
    }
    let parse = || {
        Some(TupleFilter {
            resource_type: Some(name::native(object_type)?),
            resource_key: if id.is_empty() { None } else { Some(tuple::object(object).ok()?.key) },
            relation: if relation.is_empty() { None } else { Some(name::native(relation)?) },
            subject: if user.is_empty() { None } else { Some(SubjectFilter::from(&tuple::user(user).ok()?)) },
            ..TupleFilter::default()
        })
    };
    Ok(parse())
}

pub(super) async fn changes(
    service: &Service,
    request: Request<v1::ReadChangesRequest>,
) -> Result<v1::ReadChangesResponse, Failure> {
    let v1::ReadChangesRequest { store_id, r#type, page_size, continuation_token, start_time } =
        request.message.clone();
    let store = field::store_id(&store_id)?;
    if !r#type.is_empty() {
        field::type_name("type", &r#type.replace('@', "_"))?;
    }
    field::require(page_size.is_none_or(|size| size > 0), "page_size", || "give 1 or more".to_owned())?;
    let max = field::page_size(page_size)?;
    let after =
        token::parse::<String>(CHANGES, &continuation_token)?.map(|text| position(&text, &r#type)).transpose()?;
    // Times are stored in milliseconds, so a change in the same one is included.
    let start = start_time
        .filter(|time| (time.seconds, time.nanos) != (GO_ZERO_TIME_S, 0))
        .map(|time| Timestamp(time.seconds.saturating_mul(1_000).saturating_add(i64::from(time.nanos / 1_000_000))));
    let call = Call::new(service, request).await?;
    field::require(start.is_none_or(|start| start <= call.now()), "start_time", || "it is in the future".to_owned())?;
    if after.is_none() && start.is_some_and(|start| start.0 < 0) {
        return Err(Code::InvalidStartTime.error("`start_time` is before 1970: omit it to read all changes").into());
    }
    // A continuation token already says where to resume.
    let start = if after.is_none() { start } else { None };
    let query = ChangeQuery { after, start, object_type: name::native(&r#type), max };
    if query.object_type.is_none() && !r#type.is_empty() {
        return Ok(v1::ReadChangesResponse { changes: Vec::new(), continuation_token });
    }
    let (found, next) = match call.tuple_changes(&store, &query).await? {
        TupleChanges::Page(found, next) => (found, next),
        TupleChanges::Unknown => return Err(token::invalid().into()),
        TupleChanges::Moved(moved) => return Err(Code::InvalidToken.error(moved.to_string()).into()),
    };
    let continuation_token = next.map_or(continuation_token, |ChangePosition { group, revision, index }| {
        token::encode(CHANGES, format!("{}:{}:{index}:{type}", group.0, revision.0).as_bytes())
    });
    Ok(v1::ReadChangesResponse { changes: found.iter().map(change).collect(), continuation_token })
}

fn position(text: &str, object_type: &str) -> Result<ChangePosition, Error> {
    let [group, revision, index, of] = text.splitn(4, ':').collect::<Vec<_>>()[..] else {
        return Err(token::invalid());
    };
    if of != object_type {
        return Err(Code::TokenOfOtherType
            .error("the continuation token belongs to another `type`: repeat the first request's"));
    }
    let parse = || {
        Some(ChangePosition {
            group: GroupId(group.parse().ok()?),
            revision: Revision(revision.parse().ok()?),
            index: index.parse().ok()?,
        })
    };
    parse().ok_or_else(token::invalid)
}

fn change(TimedChange { change, time, .. }: &TimedChange) -> v1::TupleChange {
    let operation = if change.is_deleted { v1::TupleOperation::Delete } else { v1::TupleOperation::Write };
    v1::TupleChange {
        tuple_key: Some(tuple::key(&change.tuple)),
        operation: operation.into(),
        timestamp: Some(wire_timestamp(*time)),
    }
}
