//! `Expand`: one level of a relation, in the shape of its definition. It shows tuples and decides nothing.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_machine::command::check_tuple;
use portcullis_model::{Tuple, TupleFilter, limit};
use portcullis_openfga::{Code, field, model, name, tuple};
use portcullis_service::{Call, Request, Service};
use portcullis_wire::openfga::v1;
use portcullis_wire::openfga::v1::userset::Userset;
use portcullis_wire::openfga::v1::userset_tree::{self as tree, Node, leaf, node};

use super::{Failure, Target, Under, keys, models};

/// The users of an object's tuples, by relation.
type Users<'a> = BTreeMap<&'a str, BTreeSet<String>>;

pub(super) async fn tree(
    service: &Service,
    request: Request<v1::ExpandRequest>,
) -> Result<Under<v1::ExpandResponse>, Failure> {
    let message = &request.message;
    let target = Target::of(&message.store_id, &message.authorization_model_id)?;
    let key = field::required_key(message.tuple_key.as_ref())?.clone();
    field::relation_and_object(&key.relation, &key.object)?;
    field::contextual(keys(message.contextual_tuples.as_ref()))?;
    field::consistency(message.consistency)?;
    let (call, message) = Call::streamed(service, request).await?.split();
    let model = target.model(&call).await?;
    if key.object.is_empty() || key.relation.is_empty() {
        return Err(Code::InvalidExpandInput
            .error("the `tuple_key` is incomplete: give an object and a relation")
            .into());
    }
    let contextual = target.contextual(&model, keys(message.contextual_tuples.as_ref()))?;
    let object = tuple::object(&key.object)?;
    let object_type = name::unescape(object.object_type.as_str());
    tuple::defined(&model.schema, &object_type, &key.relation).map_err(|error| error.coded(Code::Validation))?;
    let written = models::definition(&call, &target.store, &model.id).await?;
    let definition = written.type_definitions.iter().find(|definition| definition.r#type == object_type);
    let rewrite = definition.and_then(|definition| definition.relations.get(&key.relation));
    let rewrite =
        rewrite.ok_or_else(|| Code::Validation.error("the stored model lacks the relation: write it again"))?;

    let mut users = Users::new();
    note_relations(rewrite, &key.relation, &mut users);
    let filter = |relation: &&str| TupleFilter {
        resource_type: Some(object.object_type.clone()),
        resource_key: Some(object.key.clone()),
        relation: name::native(relation),
        ..TupleFilter::default()
    };
    let filters: Vec<TupleFilter> = users.keys().map(filter).collect();
    let stored = call.all_tuples(&target.store, &filters, limit::ENDED_BY_FILTER_MAX).await?;
    for ((users, filter), stored) in users.values_mut().zip(&filters).zip(stored) {
        let all = stored.into_iter().chain(contextual.tuples().filter(|given| filter.matches(&given.relationship)));
        let allowed = all.filter(|one: &Tuple| check_tuple(&model.schema, one).is_ok());
        // What an offboarding kept counts only as a ban.
        let is_ban = filter.relation.as_ref().is_some_and(|name| {
            model.schema.subtracted_directly().contains(&(object.object_type.clone(), name.clone()))
        });
        users.extend(
            allowed
                .filter(|one| is_ban || !one.qualifier.is_kept())
                .map(|one| tuple::user_text(&one.relationship.subject)),
        );
    }
    Ok(Under(
        model.id,
        v1::ExpandResponse { tree: Some(v1::UsersetTree { root: Some(expanded(rewrite, &key, &users)) }) },
    ))
}

/// Adds the relations whose tuples a rewrite of `own` reads.
fn note_relations<'a>(rewrite: &'a v1::Userset, own: &'a str, users: &mut Users<'a>) {
    match &rewrite.userset {
        Some(Userset::This(_)) => drop(users.insert(own, BTreeSet::new())),
        Some(Userset::TupleToUserset(arrow)) => drop(users.insert(model::ends(arrow).0, BTreeSet::new())),
        _ => model::operands(rewrite).into_iter().for_each(|operand| note_relations(operand, own, users)),
    }
}

fn expanded(rewrite: &v1::Userset, key: &v1::ExpandRequestTupleKey, users: &Users<'_>) -> Node {
    let userset = |relation: &str| format!("{}#{relation}", key.object);
    let users_of = |relation: &str| users.get(relation).into_iter().flatten();
    let leaf = |value| node::Value::Leaf(tree::Leaf { value: Some(value) });
    let mut operands = model::operands(rewrite).into_iter().map(|operand| expanded(operand, key, users));
    let value = match &rewrite.userset {
        Some(Userset::This(_)) | None => {
            leaf(leaf::Value::Users(tree::Users { users: users_of(&key.relation).cloned().collect() }))
        }
        Some(Userset::ComputedUserset(it)) => {
            leaf(leaf::Value::Computed(tree::Computed { userset: userset(&it.relation) }))
        }
        Some(Userset::TupleToUserset(arrow)) => {
            let (tupleset, target) = model::ends(arrow);
            let computed =
                users_of(tupleset).map(|other| tree::Computed { userset: format!("{other}#{target}") }).collect();
            leaf(leaf::Value::TupleToUserset(tree::TupleToUserset { tupleset: userset(tupleset), computed }))
        }
        Some(Userset::Union(_)) => node::Value::Union(tree::Nodes { nodes: operands.collect() }),
        Some(Userset::Intersection(_)) => node::Value::Intersection(tree::Nodes { nodes: operands.collect() }),
        Some(Userset::Difference(_)) => node::Value::Difference(Box::new(tree::Difference {
            base: operands.next().map(Box::new),
            subtract: operands.next().map(Box::new),
        })),
    };
    Node { name: userset(&key.relation), value: Some(value) }
}
