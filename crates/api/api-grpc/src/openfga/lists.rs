//! `ListObjects`, `StreamedListObjects` and `ListUsers`.

use futures::{StreamExt, TryStreamExt, stream};
use portcullis_model::{Contextual, PermissionName, RelationName, Relationship, Subject, Tuple, TupleFilter, TypeName};
use portcullis_openfga::{Code, field, tuple};
use portcullis_schema::Schema;
use portcullis_service::{
    self as service, ActiveLookup, Call, Found, Guarded, LookupQuery, Request, Service, Stream, Who,
};
use portcullis_transport::grpc_stream;
use portcullis_wire::openfga::v1;
use portcullis_wire::openfga::v1::user::User;
use tonic::Response;

use super::{Failure, Target, Under, keys};
use crate::convert::{Messages, Respond};

/// The most results of a list that is one message. A longer one is an error, never cut short.
const RESULTS_MAX: usize = 100_000;

/// A stream whose errors are in OpenFGA's terms.
pub(super) struct Objects(Stream<Guarded<v1::StreamedListObjectsResponse>>);

pub(super) async fn objects(
    service: &Service,
    request: Request<v1::ListObjectsRequest>,
) -> Result<Under<Guarded<v1::ListObjectsResponse>>, Failure> {
    let Under(model, (object_type, lookup)) = begin_objects(service, request).await?;
    let response = |found: &mut dyn Iterator<Item = &Found>| v1::ListObjectsResponse {
        objects: found.filter_map(|found| Some(tuple::object_text(&object_type, found.who.one()?))).collect(),
    };
    let response = lookup.collect(RESULTS_MAX, response).await;
    Ok(Under(model, response.map_err(|error| with_remedy(error, "use `StreamedListObjects`"))?))
}

pub(super) async fn streamed_objects(
    service: &Service,
    Request { headers, connection, message }: Request<v1::StreamedListObjectsRequest>,
) -> Result<Under<Objects>, Failure> {
    let v1::StreamedListObjectsRequest {
        store_id,
        authorization_model_id,
        r#type,
        relation,
        user,
        contextual_tuples,
        context,
        consistency,
    } = message;
    let message = v1::ListObjectsRequest {
        store_id,
        authorization_model_id,
        r#type,
        relation,
        user,
        contextual_tuples,
        context,
        consistency,
    };
    let Under(model, (object_type, lookup)) = begin_objects(service, Request { headers, connection, message }).await?;
    let each = move |_: &ActiveLookup, found: &Found| {
        Some(v1::StreamedListObjectsResponse { object: tuple::object_text(&object_type, found.who.one()?) })
    };
    // Over HTTP, an error has its status only if it precedes the response.
    let mut objects = lookup.each(each);
    let first = objects.try_next().await?;
    Ok(Under(model, Objects(stream::iter(first.map(Ok)).chain(objects).boxed())))
}

async fn begin_objects(
    service: &Service,
    request: Request<v1::ListObjectsRequest>,
) -> Result<Under<(TypeName, ActiveLookup)>, Failure> {
    let message = &request.message;
    let target = Target::of(&message.store_id, &message.authorization_model_id)?;
    field::type_name("type", &message.r#type)?;
    field::name("relation", &message.relation)?;
    field::require(!message.user.is_empty(), "user", || "a value is required".to_owned())?;
    field::user(&message.user)?;
    field::contextual(keys(message.contextual_tuples.as_ref()))?;
    field::consistency(message.consistency)?;
    let (call, message) = Call::streamed(service, request).await?.split();
    let model = target.model(&call).await?;
    let contextual = target.contextual(&model, keys(message.contextual_tuples.as_ref()))?;
    refuse_overridden_bans(&call, &target, &model.schema, &contextual).await?;
    let (object_type, permission) = defined(&model.schema, &message.r#type, &message.relation)?;
    let subject = tuple::user(&message.user)?;
    tuple::check_user(&model.schema, &subject)?;
    let context = tuple::context(message.context.as_ref())?;
    let sought = LookupQuery::Resources {
        subject,
        permission,
        object_type: object_type.clone(),
        within: None,
        context,
        contextual,
    };
    Ok(Under(model.id, (object_type, service.definite_lookup(&call, target.store, sought).await?)))
}

pub(super) async fn users(
    service: &Service,
    request: Request<v1::ListUsersRequest>,
) -> Result<Under<Guarded<v1::ListUsersResponse>>, Failure> {
    let message = &request.message;
    let target = Target::of(&message.store_id, &message.authorization_model_id)?;
    let object = message.object.clone().ok_or_else(|| Code::Validation.malformed("object", "a value is required"))?;
    field::type_name("object.type", &object.r#type)?;
    field::require(!object.id.is_empty(), "object.id", || "a value is required".to_owned())?;
    field::name("relation", &message.relation)?;
    field::count("user_filters", message.user_filters.len(), 1..=1)?;
    let filter = message.user_filters[0].clone();
    field::type_name("user_filters.type", &filter.r#type)?;
    field::optional_name("user_filters.relation", &filter.relation)?;
    field::contextual(&message.contextual_tuples)?;
    field::consistency(message.consistency)?;
    let (call, message) = Call::streamed(service, request).await?.split();
    let model = target.model(&call).await?;
    let contextual = target.contextual(&model, &message.contextual_tuples)?;
    refuse_overridden_bans(&call, &target, &model.schema, &contextual).await?;
    let (subject_type, subject_relation) = tuple::defined(&model.schema, &filter.r#type, &filter.relation)?;
    let (_, permission) = defined(&model.schema, &object.r#type, &message.relation)?;
    let resource = tuple::object(&format!("{}:{}", object.r#type, object.id))?;
    let context = tuple::context(message.context.as_ref())?;
    let sought = LookupQuery::Subjects {
        permission,
        resource,
        subject_type,
        subject_relation,
        needs_whole_context: true,
        context,
        contextual,
    };
    let lookup = service.definite_lookup(&call, target.store, sought).await?;
    let response = |found: &mut dyn Iterator<Item = &Found>| v1::ListUsersResponse {
        users: found.map(|found| v1::User { user: Some(user(&filter, &found.who)) }).collect(),
    };
    let response = lookup.collect(RESULTS_MAX, response).await;
    Ok(Under(
        model.id,
        response.map_err(|error| with_remedy(error, "list the groups, or use `portcullis lookup subjects`"))?,
    ))
}

/// OpenFGA's checks let a contextual tuple override a user's stored ban, and its lists do not. No list could agree with both.
async fn refuse_overridden_bans(
    call: &service::CallContext,
    target: &Target,
    model: &Schema,
    contextual: &Contextual,
) -> Result<(), Failure> {
    for Tuple { relationship, qualifier } in contextual.tuples() {
        let Relationship { resource, relation, subject } = &relationship;
        if qualifier.is_none()
            || !matches!(subject, Subject::Object(_))
            || !model.takes_away(&resource.object_type, relation.as_str())
        {
            continue;
        }
        let filter = TupleFilter {
            resource_type: Some(resource.object_type.clone()),
            resource_key: Some(resource.key.clone()),
            relation: Some(relation.clone()),
            subject: Some(subject.into()),
            ..TupleFilter::default()
        };
        let stored = call.all_tuples(&target.store, &[filter], 1).await?.concat();
        if stored.iter().any(|stored| stored.qualifier != qualifier) {
            let text = tuple::text(&relationship);
            let problem =
                format!("the contextual tuple `{text:.600}` would override a stored ban: leave it out, or use `Check`");
            return Err(Code::InvalidTuple.error(problem).into());
        }
    }
    Ok(())
}

impl Respond<Messages<v1::StreamedListObjectsResponse>> for Objects {
    fn respond(self) -> Response<Messages<v1::StreamedListObjectsResponse>> {
        grpc_stream(self.0.map_err(|error| Failure::from(error).into()))
    }
}

/// Returns a relation as what a check asks for.
pub(super) fn permission(relation: &RelationName) -> PermissionName {
    relation.as_str().parse().expect("INVARIANT: permissions and relations have the same grammar")
}

fn defined(model: &Schema, object_type: &str, relation: &str) -> Result<(TypeName, PermissionName), Failure> {
    let (object_type, relation) = tuple::defined(model, object_type, relation)?;
    Ok((object_type, permission(&relation.expect("INVARIANT: the relation was checked not to be empty"))))
}

fn user(filter: &v1::UserTypeFilter, who: &Who) -> User {
    let v1::UserTypeFilter { r#type, relation } = filter.clone();
    match who.one().map(|id| id.unescape().into_owned()) {
        None => User::Wildcard(v1::TypedWildcard { r#type }),
        Some(id) if relation.is_empty() => User::Object(v1::Object { r#type, id }),
        Some(id) => User::Userset(v1::UsersetUser { r#type, id, relation }),
    }
}

/// Says what to do about a list that is too long.
fn with_remedy(error: service::Error, remedy: &str) -> service::Error {
    if error.details().reason.as_deref() != Some("TOO_MANY") {
        return error;
    }
    error.with(|details| details.message = format!("{}: {remedy}", details.message))
}
