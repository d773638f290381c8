//! Mutants: protocol rules that a node breaks on purpose, to show that the test harness detects the violation.
//!
//! Only a build with the `planted-faults` feature supports them, and that feature requires debug assertions. Any other
//! build refuses to start if a mutant is requested, so that a correct node is never mistaken for a mutated one.

use portcullis_lease::Faults;

/// The environment variable that names the mutant. It is not a setting, because release builds accept no value for it.
/// With the suffix [`GATELESS`], leases are also granted to nodes that make no progress, as in the model; some rules
/// matter only then.
const VARIABLE: &str = "PORTCULLIS_PLANTED_FAULT";

/// Returns the mutant named by the environment, if any.
pub(crate) fn faults() -> anyhow::Result<Faults> {
    let Some(name) = std::env::var_os(VARIABLE) else { return Ok(Faults::default()) };
    named(&name.to_string_lossy())
}

/// An optional suffix of a mutant's name.
#[cfg(feature = "planted-faults")]
const GATELESS: &str = " without gates";

#[cfg(feature = "planted-faults")]
fn named(name: &str) -> anyhow::Result<Faults> {
    use anyhow::Context;
    use portcullis_lease::Fault;

    let (name, gateless) = name.strip_suffix(GATELESS).map_or((name, false), |name| (name, true));
    let fault = Fault::ALL.iter().find(|(fault, _)| format!("{fault:?}") == name);
    let (fault, what) = fault.with_context(|| format!("{VARIABLE}: no rule is called `{name}`"))?;
    tracing::warn!(name, what = what.trim(), "a mutant is enabled on this node");
    let faults = Faults::plant(*fault);
    Ok(if gateless { faults.without_gates() } else { faults })
}

#[cfg(not(feature = "planted-faults"))]
fn named(name: &str) -> anyhow::Result<Faults> {
    anyhow::bail!("{VARIABLE}: `{name}` cannot be broken by this build: it is not a test build")
}
