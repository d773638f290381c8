//! `portcullis config`.

use std::process::ExitCode;

use portcullis_cli::{Output, output};
use portcullis_settings::{Flags, Settings, otel};
use serde_json::Value;

pub(crate) fn print(flags: Flags, output: Output) -> anyhow::Result<ExitCode> {
    let settings = Settings::read(flags)?;
    match output {
        Output::Json => output::line(serde_json::to_string(&settings)?),
        Output::Table | Output::Csv => {
            let settings = serde_json::to_value(&settings)?;
            for name in Settings::FIELDS.iter().map(|field| field.replace('_', "-")) {
                let value = text(&settings[&name]["value"]);
                let source = text(&settings[&name]["source"]);
                output::line(format_args!("{name:<20} {value:<24} {source}"));
            }
        }
    }
    if let Some(variable) = otel::disabled_by() {
        eprintln!("note: `{variable}` turns tracing off");
    } else if let (None, Some(endpoint)) = (&settings.otlp_endpoint.value, otel::endpoint()) {
        eprintln!("note: traces go to the collector in `{}`", endpoint.name);
    }
    // After printing, so that the source of a refused value is visible.
    crate::serve::check(&settings)?;
    crate::callers::check(&settings)?;
    Ok(ExitCode::SUCCESS)
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}
