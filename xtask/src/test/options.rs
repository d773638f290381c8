//! The arguments of `test`.

use anyhow::{Context, Result, bail};

/// How much is tested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tier {
    #[default]
    Default,
    /// Adds the slow steps that few files affect.
    Changed,
    Full,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Options<'a> {
    pub(super) tier: Tier,
    /// The steps that were asked for by name.
    pub(super) steps: Vec<&'a str>,
    pub(super) mirror: bool,
    pub(super) black_box: bool,
    /// Arguments for the test executables: name filters, and their own options such as `--nocapture`.
    pub(super) filters: Vec<&'a str>,
}

/// The options of Rust's test harness that are passed on.
const HARNESS_OPTIONS: &[&str] = &[
    "--color",
    "--exact",
    "--format",
    "--list",
    "--no-capture",
    "--nocapture",
    "--quiet",
    "--show-output",
    "--skip",
    "--test-threads",
];

impl<'a> Options<'a> {
    pub(super) fn parse(args: &[&'a str]) -> Result<Self> {
        let mut options = Self::default();
        let mut args = args.iter().copied();
        while let Some(arg) = args.next() {
            let name = arg.split('=').next().unwrap_or(arg);
            match arg {
                "--changed" => options.tier = options.tier.max(Tier::Changed),
                "--full" => options.tier = Tier::Full,
                "--step" => options.steps.extend(args.next().context("`--step` needs a name")?.split(',')),
                "--mirror" => options.mirror = true,
                "--black-box" => options.black_box = true,
                "--" => {}
                _ if arg.starts_with("--") && !HARNESS_OPTIONS.contains(&name) => bail!(
                    "unknown option `{arg}`; `test` takes --changed, --full, --step, --mirror and --black-box, and passes on {}",
                    HARNESS_OPTIONS.join(", ")
                ),
                _ => options.filters.push(arg),
            }
        }
        let selects_steps = options.tier != Tier::Default || !options.steps.is_empty();
        if selects_steps && (options.black_box || !options.filters.is_empty()) {
            bail!(
                "`--changed`, `--full` and `--step` run whole steps; leave them out, or `--black-box` and the filters"
            );
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_separated_from_filters() {
        let parsed = Options::parse(&["leases", "--black-box", "--", "--test-threads=1"]).unwrap();
        let filters = vec!["leases", "--test-threads=1"];
        assert_eq!(parsed, Options { black_box: true, filters, ..Options::default() });
        assert_eq!(Options::parse(&["--full"]).unwrap(), Options { tier: Tier::Full, ..Options::default() });
    }

    #[test]
    fn unknown_and_contradictory_options_are_refused() {
        assert!(Options::parse(&["--ful"]).unwrap_err().to_string().contains("`--ful`"));
        assert!(Options::parse(&["--full", "leases"]).is_err());
        assert!(Options::parse(&["--full", "--black-box"]).is_err());
    }
}
