//! `Write`.

use std::collections::BTreeSet;

use portcullis_machine::command::{Update, WriteRelationships, WriteTuples};
use portcullis_model::{Subject, Tuple};
use portcullis_openfga::{Code, Error, field, tuple};
use portcullis_service::{Call, Request, Service};
use portcullis_wire::Message;
use portcullis_wire::openfga::v1;

use super::{Failure, Model, Target, Under, too_many};

const TUPLES_MAX: usize = 100;
const CONTEXT_BYTES_MAX: usize = 32 * 1_024;

pub(super) async fn tuples(
    service: &Service,
    request: Request<v1::WriteRequest>,
) -> Result<Under<v1::WriteResponse>, Failure> {
    let target = Target::of(&request.message.store_id, &request.message.authorization_model_id)?;
    check_fields(&request.message)?;
    let (call, message) = Call::new(service, request).await?.split();
    let model = target.model(&call).await?;
    let v1::WriteRequestWrites { tuple_keys: writes, on_duplicate } = message.writes.unwrap_or_default();
    let v1::WriteRequestDeletes { tuple_keys: deletes, on_missing } = message.deletes.unwrap_or_default();
    if writes.is_empty() && deletes.is_empty() {
        return Err(Code::InvalidWriteInput.error("the request has no tuples: give `writes` or `deletes`").into());
    }
    let written = writes.iter().map(|key| writable(&model, key)).collect::<Result<Vec<_>, _>>()?;
    // A malformed deletion is refused even with `on_missing`, because it would leave the access in place.
    let removed = deletes.iter().map(|key| tuple::relationship(&key.user, &key.relation, &key.object));
    let removed = removed.collect::<Result<Vec<_>, _>>()?;
    let mut seen = BTreeSet::new();
    if let Some(repeated) = removed.iter().chain(written.iter().map(|it| &it.relationship)).find(|it| !seen.insert(*it))
    {
        let repeated = tuple::text(repeated);
        return Err(Code::DuplicateTuples.error(format!("the tuple `{repeated}` is named twice: name it once")).into());
    }
    too_many("tuples", seen.len(), TUPLES_MAX)?;
    let put = if is_ignored("on_duplicate", &on_duplicate)? { Update::touch } else { Update::create };
    let updates = removed.into_iter().map(Update::Delete).chain(written.into_iter().map(put)).collect();
    let ignores_missing = is_ignored("on_missing", &on_missing)?;
    call.write_tuples(
        target.store,
        WriteTuples { model: target.pinned, write: WriteRelationships { updates }, ignores_missing },
    )
    .await?;
    Ok(Under(model.id, v1::WriteResponse {}))
}

fn check_fields(message: &v1::WriteRequest) -> Result<(), Error> {
    if let Some(writes) = &message.writes {
        field::count("writes.tuple_keys", writes.tuple_keys.len(), 1..=usize::MAX)?;
        writes.tuple_keys.iter().try_for_each(field::tuple_key)?;
    }
    if let Some(deletes) = &message.deletes {
        field::count("deletes.tuple_keys", deletes.tuple_keys.len(), 1..=usize::MAX)?;
        for key in &deletes.tuple_keys {
            field::user(&key.user)?;
            field::relation_and_object(&key.relation, &key.object)?;
        }
    }
    Ok(())
}

fn writable(model: &Model, key: &v1::TupleKey) -> Result<Tuple, Error> {
    let tuple = tuple::allowed(&model.schema, key).map_err(|error| error.coded(Code::Validation))?;
    let own = &tuple.relationship;
    if matches!(&own.subject, Subject::Userset { object, relation } if (object, relation) == (&own.resource, &own.relation))
    {
        return Err(Code::Validation
            .error(format!("the tuple `{}` always holds, and cannot be written: leave it out", tuple::text(own))));
    }
    let bytes = key.condition.iter().flat_map(|condition| &condition.context).map(Message::encoded_len).sum::<usize>();
    if bytes > CONTEXT_BYTES_MAX {
        return Err(Code::Validation.error(format!(
            "the context of `{}` has {bytes} bytes: the limit is {CONTEXT_BYTES_MAX}",
            tuple::text(own)
        )));
    }
    tuple.qualifier.caveat.iter().try_for_each(|caveat| tuple::check_stored(&caveat.context))?;
    Ok(tuple)
}

fn is_ignored(name: &str, option: &str) -> Result<bool, Error> {
    match option {
        "" | "error" => Ok(false),
        "ignore" => Ok(true),
        _ => Err(Code::Validation.error(format!("invalid `{name}`: `{option:.40}`: give `error` or `ignore`"))),
    }
}
