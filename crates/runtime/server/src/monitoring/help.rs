//! The HELP lines of metrics. They are added to the rendered text, because not every metric passes through the recorder.

/// One line for each metric: its name, a space and its description.
const HELP: &str = include_str!("../metric_help.txt");

/// Adds a HELP line before each TYPE line that has none.
pub(crate) fn add(metrics: &str) -> String {
    let mut text = String::with_capacity(metrics.len() + HELP.len());
    let mut is_described = false;
    for line in metrics.lines() {
        if let Some((name, _)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '))
            && !is_described
            && let Some(help) = HELP.lines().find(|help| help.split(' ').next() == Some(name))
        {
            text.extend(["# HELP ", help, "\n"]);
        }
        is_described = line.starts_with("# HELP ");
        text.extend([line, "\n"]);
    }
    text
}
