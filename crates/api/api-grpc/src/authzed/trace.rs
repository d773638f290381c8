//! Converts check traces to SpiceDB's debug format.
//!
//! As in SpiceDB, each step is a check of its own. A grant, which has no equivalent there, becomes a step on its scope
//! with the role as the permission and the grant id in `source`. A repeated step is reported as a cached result.

use portcullis_eval::{CaveatStep, StepAnswer, StepKind, TraceStep};
use portcullis_model::Object;
use portcullis_schema::{Schema, print};
use portcullis_service::size;
use portcullis_wire::authzed::{self as wire, v1};
use portcullis_wire::wire_timestamp;
use v1::caveat_eval_info::Result as Evaluated;
use v1::check_debug_trace::{PermissionType, Permissionship, Resolution, SubProblems};

/// Builds the debug information of a check: its trace and the schema used.
pub(super) fn debug(
    schema: Option<&Schema>,
    subject: Option<&v1::SubjectReference>,
    step: &TraceStep,
) -> v1::DebugInformation {
    v1::DebugInformation {
        check: Some(trace(subject, step)),
        schema_used: schema.map_or_default(print).trim().to_owned(),
    }
}

/// Omits parts of the trace until a stock client can receive the response. A comment in place of the schema says which.
pub(super) fn fitted(mut response: v1::CheckPermissionResponse) -> v1::CheckPermissionResponse {
    type Omit = fn(&mut v1::CheckDebugTrace);
    let stages: [(&str, Omit); 3] = [
        ("the schema", |_| {}),
        ("the schema, and the expressions and contexts of caveats", omit_caveats),
        ("the schema, the expressions and contexts of caveats, and all steps but the first", omit_steps),
    ];
    for (omitted, omit) in stages {
        if response.debug_trace.is_none() || size::fits(&response) {
            break;
        }
        if let Some(v1::DebugInformation { check: Some(check), schema_used }) = &mut response.debug_trace {
            *schema_used = format!("// The trace was truncated to fit 4 MiB. It omits {omitted}.");
            omit(check);
        }
    }
    response
}

fn omit_caveats(step: &mut v1::CheckDebugTrace) {
    if let Some(caveat) = &mut step.caveat_evaluation_info {
        caveat.expression.clear();
        caveat.context = None;
    }
    if let Some(Resolution::SubProblems(below)) = &mut step.resolution {
        below.traces.iter_mut().for_each(omit_caveats);
    }
}

fn omit_steps(step: &mut v1::CheckDebugTrace) {
    step.resolution = Some(Resolution::WasCachedResult(false));
}

fn trace(subject: Option<&v1::SubjectReference>, step: &TraceStep) -> v1::CheckDebugTrace {
    let object: Object = step.object.parse().expect("INVARIANT: checked objects have valid names");
    let (permission_type, source) = match &step.kind {
        StepKind::Relation => (PermissionType::Relation, String::new()),
        StepKind::Permission => (PermissionType::Permission, String::new()),
        StepKind::Grant(id) => (PermissionType::Unspecified, format!("portcullis:grant/{id}")),
        StepKind::Lock(id) => {
            let id = id.as_ref().map_or_default(ToString::to_string);
            (PermissionType::Unspecified, format!("portcullis:lock/{id}"))
        }
    };
    let below = || SubProblems { traces: step.steps.iter().map(|below| trace(subject, below)).collect() };
    v1::CheckDebugTrace {
        resource: Some(wire::object_reference(&object)),
        permission: step.name.to_string(),
        permission_type: permission_type.into(),
        subject: subject.cloned(),
        result: match step.answer {
            StepAnswer::No => Permissionship::NoPermission,
            StepAnswer::Yes => Permissionship::HasPermission,
            StepAnswer::Conditional(_) => Permissionship::ConditionalPermission,
            StepAnswer::Undecided => Permissionship::Unspecified,
        }
        .into(),
        caveat_evaluation_info: caveat(step),
        duration: None,
        optional_expires_at: step.expires.map(wire_timestamp),
        trace_operation_id: String::new(),
        source,
        resolution: Some(if step.steps.is_empty() {
            Resolution::WasCachedResult(step.repeated)
        } else {
            Resolution::SubProblems(below())
        }),
    }
}

/// Returns the caveat information of a step. For a conditional result, clients assume that it is present and print it
/// instead of the result, so it lists all missing parameters, including those of child steps.
fn caveat(step: &TraceStep) -> Option<v1::CaveatEvalInfo> {
    let one = match step.caveats.as_slice() {
        [one] => Some(one),
        _ => None,
    };
    match &step.answer {
        StepAnswer::Conditional(_) => {
            let one = one.filter(|one| matches!(one.answer, StepAnswer::Conditional(_)));
            Some(evaluated(&step.answer, one))
        }
        StepAnswer::No | StepAnswer::Yes | StepAnswer::Undecided => one.map(|one| evaluated(&one.answer, Some(one))),
    }
}

fn evaluated(answer: &StepAnswer, caveat: Option<&CaveatStep>) -> v1::CaveatEvalInfo {
    let (result, partial_caveat_info) = match answer {
        StepAnswer::No => (Evaluated::False, None),
        StepAnswer::Yes => (Evaluated::True, None),
        StepAnswer::Conditional(missing) => (Evaluated::MissingSomeContext, wire::partial(missing.iter())),
        StepAnswer::Undecided => (Evaluated::Unevaluated, None),
    };
    v1::CaveatEvalInfo {
        expression: caveat.and_then(|caveat| caveat.expression.clone()).unwrap_or_default(),
        result: result.into(),
        context: caveat.map(|caveat| wire::struct_of_fields(&caveat.context)),
        partial_caveat_info,
        caveat_name: caveat.map_or_default(|caveat| caveat.name.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trace_loses_no_more_than_it_must() {
        const LARGE: usize = 5_000_000;
        for (schema, expression, source, ending, has_steps) in [
            (3, 1, 1, "xxx", true),
            (LARGE, 1, 1, "the schema.", true),
            (3, LARGE, 1, "of caveats.", true),
            (3, 1, LARGE, "but the first.", false),
        ] {
            let caveat = v1::CaveatEvalInfo { expression: "x".repeat(expression), ..Default::default() };
            let step = v1::CheckDebugTrace {
                caveat_evaluation_info: Some(caveat),
                source: "x".repeat(source),
                ..Default::default()
            };
            let resolution = Some(Resolution::SubProblems(SubProblems { traces: vec![step] }));
            let check = Some(v1::CheckDebugTrace { resolution, ..Default::default() });
            let debug_trace = Some(v1::DebugInformation { check, schema_used: "x".repeat(schema) });
            let response = fitted(v1::CheckPermissionResponse { debug_trace, ..Default::default() });
            assert!(size::fits(&response));
            let debug = response.debug_trace.unwrap();
            assert!(debug.schema_used.ends_with(ending), "{}", debug.schema_used);
            assert_eq!(matches!(debug.check.unwrap().resolution, Some(Resolution::SubProblems(_))), has_steps);
        }
    }
}
