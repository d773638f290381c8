//! Caveat contexts in JSON.

use portcullis_model::{Context, ContextError, Value, limit};
use portcullis_wire::authzed;

pub(crate) fn run(input: &[u8]) {
    let Some(text) = crate::text(input) else { return };
    match text.parse::<Context>() {
        Ok(context) => assert_valid(&context),
        Err(error) => assert!(!error.to_string().is_empty()),
    }
}

/// Checks the properties that every context must have, regardless of its source.
pub(crate) fn assert_valid(context: &Context) {
    let printed = context.to_string();
    assert!(printed.len() <= limit::CONTEXT_BYTES_MAX, "{} bytes", printed.len());
    assert_eq!(printed.parse().as_ref(), Ok(context), "{printed}");
    assert_eq!(portcullis_wire::context("context", &printed).as_ref(), Ok(context));
    assert_eq!(Context::new(context.fields().clone()).as_ref(), Ok(context));
    let text = authzed::context("context", Some(&authzed::struct_of(context)));
    if context.fields().values().all(is_told_exactly) {
        assert_eq!(text.as_ref(), Ok(context), "{printed}");
    } else if let Err(error) = text {
        // A number may be longer after conversion to floating point.
        let long = ContextError::TooLong { length: 0, most: limit::CONTEXT_BYTES_MAX }.to_string();
        let (_, ending) = long.split_once(" bytes").expect("the error tells bytes");
        assert!(error.problem.ends_with(ending), "{error}: {printed}");
    }
}

/// Returns whether a value survives conversion of its numbers to floating point.
fn is_told_exactly(value: &Value) -> bool {
    /// The smallest integer that `f64` cannot distinguish from its successor.
    const WHOLE_END: u64 = 1 << f64::MANTISSA_DIGITS;
    match value {
        Value::Int(whole) => whole.unsigned_abs() < WHOLE_END,
        Value::Uint(_) => false,
        Value::Null | Value::Bool(_) | Value::Double(_) | Value::Text(_) => true,
        Value::List(items) => items.iter().all(is_told_exactly),
        Value::Map(fields) => fields.values().all(is_told_exactly),
    }
}
