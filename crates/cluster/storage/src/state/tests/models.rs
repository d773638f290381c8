//! Under each of its models, a store answers like an ordinary tenant that has only the tuples which the model allows.

mod cases;
mod random;

use std::collections::BTreeMap;

use portcullis_eval::{EvaluationContext, ResourceQuery, Snapshot, SubjectQuery, Verdict};
use portcullis_machine::command::{WriteModel, WriteSchema, WriteTuples};
use portcullis_machine::{State, VERSION_SUPPORTED};
use portcullis_model::{Context, ObjectKey, Tuple, TupleFilter};

use super::commands::stores::{create, model_id};
use super::*;
use crate::resident::PendingOverlay;
use crate::rng::{self, TestRng};
use random::{DOCUMENTS, FOLDERS, GROUPS, Model, USERS, type_of};

const SEEDS: u64 = 12;
const MODELS: usize = 3;
/// The number of writes that fill a store. About half are refused.
const WRITES: usize = 90;
const ROUNDS: usize = 3;
/// The number of writes that are pending in each round.
const PENDING: usize = 4;
const ASKED: [(&[&str], &str); 4] =
    [(&GROUPS, "member"), (&FOLDERS, "viewer"), (&DOCUMENTS, "editor"), (&DOCUMENTS, "viewer")];
const CHECK: &str = "check";

/// The bounds of each decision, by the way it was found and its question.
type Answers = BTreeMap<(&'static str, String), Bounds>;

/// One store, in memory and spilled.
struct World {
    benches: [Bench; 2],
    models: Vec<Model>,
    rng: TestRng,
}

#[test]
fn a_store_answers_like_a_tenant_with_only_the_allowed_tuples() {
    let mut counts = BTreeMap::<&str, usize>::new();
    let mut count = |what, is_so: bool| *counts.entry(what).or_default() += usize::from(is_so);
    for seed in rng::seeds("MODEL_SEED", SEEDS) {
        println!("replay with MODEL_SEED={seed}");
        let mut world = World::new(seed);
        for round in 0..ROUNDS {
            let context: Option<Context> = (round % 2 == 1).then(|| r#"{"k":1}"#.parse().unwrap());
            let views = world.benches.each_ref().map(|bench| bench.store.reader().view().clone());
            let mut versions = vec![world.tuples()];
            let mut write_sets = Vec::new();
            for _ in 0..PENDING {
                write_sets.push(world.write().write_set(&store()));
                versions.push(world.tuples());
            }
            for (number, model) in world.models.iter().enumerate() {
                let expected: Vec<_> = versions.iter().map(|it| answers(&model.plain(it), context.as_ref())).collect();
                let place = format!("round {round} of {}\n{:#?}", model.translation(), texts(&versions));
                for view in &views {
                    let pending = PendingOverlay::new(&view.resident, &store(), write_sets.iter().map(Some));
                    let ask = |overlay| under(view, number, overlay, context.as_ref());
                    let (certain, bounds) = (ask(TenantOverlay::default()), ask(pending.in_tenant().unwrap().clone()));
                    for (question, answer) in &certain {
                        assert_eq!(*answer, expected[0][question], "{question:?} in {place}");
                        let bounds = bounds[question];
                        for later in expected.iter().map(|answers| answers[question]) {
                            // A lookup omits what is uncertain.
                            let is_within =
                                bounds.lower <= later.lower && (later.upper <= bounds.upper || question.0 != CHECK);
                            assert!(is_within, "{question:?} is {bounds:?}, and becomes {later:?} in {place}");
                        }
                        count("any", true);
                        count("allowed", answer.lower);
                        count("denied", !answer.upper);
                        count("conditional", answer.decided().is_none());
                        count("allowed while writes are pending", bounds.lower);
                        count("changed", expected[PENDING][question] != *answer);
                    }
                }
            }
        }
    }
    assert!(counts.values().all(|count| count * 100 > counts["any"]), "some cases are rare: {counts:?}");
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = TestRng(seed);
        let models: Vec<Model> = (0..MODELS).map(|_| Model::draw(&mut rng)).collect();
        let mut world = Self { benches: [u64::MAX, 0].map(Bench::within), models, rng };
        world.apply(&initialise().command).result.unwrap();
        world.apply(&create(CreateTenant { id: store() })).result.unwrap();
        for number in 0..MODELS {
            let schema = WriteSchema { text: world.models[number].translation() };
            let model = WriteModel { id: model_id(number), schema, definition: "{}".to_owned() };
            world.apply(&Command::WriteModel(model)).result.unwrap();
        }
        for _ in 0..WRITES {
            world.write();
        }
        if seed.is_multiple_of(2) {
            world.benches.iter_mut().for_each(Bench::reopen);
        }
        world
    }

    /// Writes or deletes a tuple, under any model or through the native API, which can replace its condition.
    fn write(&mut self) -> Command {
        let (stored, mut tuple) = (self.tuples(), random::tuple(&mut self.rng));
        let (kind, number) = (self.rng.below(8), self.rng.below(MODELS));
        if kind < 3 && !stored.is_empty() {
            tuple.relationship = self.rng.one_of(&stored).relationship;
        }
        let is_new = stored.iter().all(|it| it.relationship != tuple.relationship);
        let write = |update| WriteRelationships { updates: vec![update] };
        let pinned = |update| {
            Command::WriteTuples(WriteTuples {
                model: Some(model_id(number)),
                write: write(update),
                ignores_missing: false,
            })
        };
        let (is_accepted, command) = match kind {
            0 => (!is_new, pinned(Update::Delete(tuple.relationship))),
            1 | 2 => (self.models[MODELS - 1].allows(&tuple), Command::WriteRelationships(write(Update::touch(tuple)))),
            _ => (is_new && self.models[number].allows(&tuple), pinned(Update::create(tuple))),
        };
        let result = self.apply(&command).result;
        assert_eq!(result.is_ok(), is_accepted, "{command:?}: {result:?}");
        command
    }

    fn apply(&mut self, command: &Command) -> Applied {
        let is_of_system = matches!(command, Command::Initialise(_) | Command::CreateStore(_));
        let tenant = if is_of_system { TenantId::system() } else { store() };
        let envelope = Envelope { version: VERSION_SUPPORTED, ..envelope(&tenant, command.clone()) };
        let [resident, spilled] = self.benches.each_mut().map(|bench| bench.apply(envelope.clone()));
        assert_eq!(resident, spilled);
        resident
    }

    fn tuples(&self) -> Vec<Tuple> {
        self.benches[0].store.reads.tuples_where(&store(), &TupleFilter::default(), 1_000, &|_| true).unwrap()
    }
}

fn store() -> TenantId {
    tenant("t")
}

fn texts(versions: &[Vec<Tuple>]) -> Vec<String> {
    versions.iter().map(|tuples| tuples.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")).collect()
}

/// Returns the answers of the store under one model. The newest is not pinned.
fn under(view: &View, number: usize, mut overlay: TenantOverlay, context: Option<&Context>) -> Answers {
    let store = store();
    let stored = view.tenant(&store).unwrap();
    if number + 1 < MODELS {
        overlay.pin(stored.index().model(Some(&model_id(number))).unwrap().1);
    }
    match stored {
        Stored::Resident(index) => answers(&index.with_overlay(&overlay), context),
        Stored::Spilled(spilled) => {
            let reading = spilled.read(Some(&overlay));
            let answers = answers(&reading.with_overlay(&overlay), context);
            assert!(reading.failure().is_none(), "the rows cannot be read");
            answers
        }
    }
}

/// Decides every question by a check and by both lookups.
fn answers(snapshot: &impl Snapshot, context: Option<&Context>) -> Answers {
    let (context, budget) = (EvaluationContext { clock: None, context }, &Budget::new(&in_time));
    let users = [&USERS[..], &["user:other"]].concat();
    let mut answers = Answers::new();
    for (objects, name) in ASKED {
        let unknown = format!("{}:unknown", type_of(objects[0]));
        let objects = &[objects, &[&unknown]].concat();
        let (permission, object_type) = (&name.parse().unwrap(), &type_of(objects[0]).parse().unwrap());
        let mut note =
            |way, who: &str, object: &str, bounds| answers.insert((way, format!("{object}#{name}@{who}")), bounds);
        for who in users.iter().chain(&["group:a#member"]) {
            let subject = &who.parse().unwrap();
            let query = ResourceQuery { subject, permission, object_type, within: None };
            let found = eval::resource_candidates(snapshot, query, budget).unwrap();
            let ids = found.ids.to_vec();
            let verdicts = eval::check_resources(snapshot, query, &ids, &found.hints, context, budget).unwrap();
            for object in objects {
                note("resources", who, object, listed(&ids, &verdicts, object).unwrap_or(Bounds::NO));
                let query = Query { subject, permission, resource: &object.parse().unwrap() };
                note(CHECK, who, object, check(snapshot, query, context, budget).unwrap().bounds);
            }
        }
        for object in objects {
            let (resource, subject_type) = (&object.parse().unwrap(), &"user".parse().unwrap());
            let query = SubjectQuery { permission, resource, subject_type, subject_relation: None };
            let found = eval::subject_candidates(snapshot, query, context, budget).unwrap();
            let (mut ids, mut others) = (found.ids.to_vec(), Bounds::NO);
            if found.wildcard {
                ids.extend(eval::wildcard_exceptions(snapshot, query, context, budget).unwrap());
                others = bounds(&eval::check_anyone(snapshot, query, context, budget).unwrap());
            }
            let verdicts = eval::check_subjects(snapshot, query, &ids, context, budget).unwrap();
            for who in &users {
                note("subjects", who, object, listed(&ids, &verdicts, who).unwrap_or(others));
            }
        }
    }
    answers
}

fn listed(ids: &[ObjectKey], verdicts: &[Verdict], object: &str) -> Option<Bounds> {
    let key = object.parse::<Object>().unwrap().key;
    ids.iter().position(|id| *id == key).map(|at| bounds(&verdicts[at]))
}

fn bounds(verdict: &Verdict) -> Bounds {
    match verdict {
        Verdict::Yes => Bounds::YES,
        Verdict::Conditional(_) => Bounds::MAYBE,
        Verdict::No => Bounds::NO,
    }
}
