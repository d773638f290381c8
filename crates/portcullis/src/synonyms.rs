//! Accepts the words that people try first, such as `grant list` and `role add`. The help shows only the usual ones.

use std::ffi::OsString;

use anyhow::bail;
use clap::Command;

/// Verbs that mean the same, unless a command has both.
const TWINS: [[&str; 2]; 4] = [["add", "create"], ["edit", "update"], ["delete", "remove"], ["get", "show"]];

/// Commands and their verbs, with the command line that they stand for. `*` repeats the verb.
const REDIRECTS: &[(&[&str], &[&str], &[&str])] = &[
    (&["grant"], &["list", "get", "show", "import"], &["grants", "*"]),
    (&["grant", "grants"], &["add", "create"], &["grant"]),
    (&["grant", "grants"], &["revoke", "delete", "remove"], &["revoke"]),
    (&["relationship"], &["list"], &["relationship", "read"]),
    (&["request", "review"], &["reject"], &["review", "deny"]),
    (&["audit"], &["list"], &["audit", "tail"]),
    (&["request"], &["approve", "deny"], &["review", "*"]),
    (&["schema"], &["get", "show"], &["schema", "read"]),
    (&["key"], &["delete", "remove"], &["key", "revoke"]),
];

/// Commands and verbs that could mean two things, or that would replace more than the verb suggests, with the advice to give.
const AMBIGUOUS: &[(&[&str], &[&str], &str)] = &[
    (
        &["relationship"],
        &["edit", "update"],
        "`relationship touch` changes a caveat or an expiry, and `relationship replace` changes the subjects",
    ),
    (
        &["grant", "grants"],
        &["edit", "update"],
        "`renew` extends a requested grant; otherwise, `revoke` it and create a new grant",
    ),
    (
        &["review"],
        &["list"],
        "use `request list --to-review` for requests, or `access-review list` for periodic reviews",
    ),
    (
        &["relationship"],
        &["write"],
        "`relationship create` fails if the relationship exists, and `relationship touch` does not",
    ),
    (
        &["request"],
        &["delete", "remove"],
        "`request withdraw` ends your own request, and `request cancel` another subject's",
    ),
    (
        &["request"],
        &["retract"],
        "`request withdraw` ends your own request, and `review retract` takes back your approval",
    ),
    (
        &["relationship"],
        &["get", "show"],
        "`relationship read` lists those that match a filter, and succeeds even if none does",
    ),
    (&["request"], &["edit", "update"], "withdraw the request, and create another"),
    (&["lock", "webhook"], &["edit", "update"], "add the new one, and then remove the old one"),
    (&["external"], &["edit", "update"], "`external extend` changes the end of a contract"),
    (&["tenant"], &["edit", "update"], "`tenant quota` changes its limits, and `tenant move` its shard"),
    (&["cluster"], &["create"], "`cluster init` creates a cluster, and `cluster add-node` extends it"),
    (&["schema"], &["add", "create", "edit", "update"], "`schema write` replaces the whole schema"),
    (
        &["schema"],
        &["lint"],
        "`validate FILE` prints the warnings about a schema file, and `schema check` tests it against the stored data",
    ),
    (&["entitlement"], &["update"], "`entitlement edit` changes some settings, and `apply` replaces all of them"),
    (&["route"], &["create", "edit", "update"], "`route set` creates a rule, or replaces all of it"),
    (&["risk", "transmitter"], &["add", "create", "edit", "update"], "its command `set` creates or replaces"),
];

/// Gives each subcommand the twin of its verb as a hidden alias: `cluster add-node` is also `cluster create-node`.
pub(crate) fn with_aliases(command: Command) -> Command {
    let refused = AMBIGUOUS.iter().filter(|(commands, ..)| commands.contains(&command.get_name()));
    let refused: Vec<&str> = refused.flat_map(|(_, verbs, _)| *verbs).copied().collect();
    let names: Vec<String> = command.get_subcommands().map(|one| one.get_name().to_owned()).collect();
    command.mut_subcommands(|subcommand| {
        let twin = twin(subcommand.get_name())
            .filter(|twin| !refused.contains(&twin.as_str()))
            .filter(|twin| !names.contains(twin) && subcommand.get_all_aliases().all(|alias| alias != twin));
        // Clap takes only static names, and the parser is built once.
        with_aliases(subcommand).aliases(twin.map(|twin| &*twin.leak()))
    })
}

/// Replaces a command that belongs elsewhere, such as `request approve`. The first argument is the program.
pub(crate) fn redirect(cli: &Command, mut arguments: Vec<OsString>) -> anyhow::Result<Vec<OsString>> {
    let Some(mut first) = next_word(cli, &arguments, 1) else { return Ok(arguments) };
    if arguments[first] == "help" && first + 1 < arguments.len() {
        first += 1;
    }
    let Some(second) = next_word(cli, &arguments, first + 1) else { return Ok(arguments) };
    let [command, verb] = [first, second].map(|at| arguments[at].to_string_lossy().into_owned());
    let is_given = |commands: &[&str], verbs: &[&str]| commands.contains(&&*command) && verbs.contains(&&*verb);
    if let Some((_, _, advice)) = AMBIGUOUS.iter().find(|(commands, verbs, _)| is_given(commands, verbs)) {
        bail!("`{command}` has no command `{verb}`: {advice}");
    }
    if let Some((_, _, words)) = REDIRECTS.iter().find(|(commands, verbs, _)| is_given(commands, verbs)) {
        arguments.remove(second);
        arguments.splice(first..=first, words.iter().map(|word| word.replace('*', &verb).into()));
    }
    Ok(arguments)
}

fn twin(name: &str) -> Option<String> {
    let verb = name.split('-').next()?;
    let pair = TWINS.iter().find(|pair| pair.contains(&verb))?;
    Some(name.replacen(verb, pair.iter().find(|other| **other != verb)?, 1))
}

/// Returns the position of the next argument that is neither a global option nor its value. Another option ends the search,
/// because its value may look like a verb, as in `grant --id list`.
fn next_word(cli: &Command, arguments: &[OsString], mut at: usize) -> Option<usize> {
    loop {
        let argument = arguments.get(at)?.to_str()?;
        let Some(option) = argument.strip_prefix('-') else { return Some(at) };
        // Every global option has a value. In `--tenant=acme` and `-ojson`, it is attached.
        let attached = cli.get_arguments().find_map(|global| match option.strip_prefix('-') {
            Some(long) => long.strip_prefix(global.get_long()?).filter(|rest| rest.is_empty() || rest.starts_with('=')),
            None => option.strip_prefix(global.get_short()?),
        })?;
        at += if attached.is_empty() { 2 } else { 1 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help;

    /// Returns the command that a line runs, or its error.
    fn check(line: &str) -> String {
        let cli = help::command();
        let arguments = ["portcullis"].into_iter().chain(line.split(' ')).map(OsString::from).collect();
        let parsed = redirect(&cli, arguments).and_then(|arguments| Ok(cli.try_get_matches_from(arguments)?));
        match parsed {
            Ok(matches) => {
                let path = std::iter::successors(matches.subcommand(), |(_, outer)| outer.subcommand());
                path.map(|(name, _)| name).collect::<Vec<_>>().join(" ")
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn the_first_guess_runs_the_command() {
        for (line, command) in [
            ("grant list", "grants list"),
            ("--tenant grant grant -o json list --active", "grants list"),
            ("--tenant=acme grants create user:a viewer doc:a", "grant"),
            ("grant user:list viewer doc:a --id list", "grant"),
            ("grant --id list user:a viewer doc:a", "grant"),
            ("grant delete g1", "revoke"),
            ("relationship list", "relationship read"),
            ("relationship add doc:a#viewer@user:a", "relationship create"),
            ("request approve r1", "review approve"),
            ("lock create user:a --reason test", "lock add"),
            ("role update viewer", "role update"),
            ("role edit viewer", "role edit"),
            ("cluster edit-node 1 --region eu", "cluster update-node"),
            ("cluster join-token add", "cluster join-token create"),
        ] {
            assert_eq!(check(line), command, "{line}");
        }
    }

    #[test]
    fn an_ambiguous_guess_gets_advice() {
        assert!(check("relationship update doc:a#viewer@user:a").contains("`relationship touch`"));
        assert!(check("route create r1").contains("`route set`"));
        assert!(check("request retract r1").contains("`request withdraw`"));
        assert!(check("relationship get doc:a").contains("`relationship read`"));
        assert!(check("entitlement update e --max 1h").contains("`entitlement edit`"));
        assert!(check("schema lint a.zed").contains("`validate FILE`"));
        assert!(check("lock edit l1").contains("add the new one"));
        assert!(check("help grant list").contains("portcullis grants list"));
        assert!(check("review list").contains("`access-review list`"));
    }

    #[test]
    fn no_synonym_hides_a_command() {
        let cli = help::command();
        let redirected = REDIRECTS.iter().map(|(commands, verbs, _)| (commands, verbs));
        for (commands, verbs) in redirected.chain(AMBIGUOUS.iter().map(|(commands, verbs, _)| (commands, verbs))) {
            for command in *commands {
                let found = cli.find_subcommand(command).unwrap();
                assert_eq!(verbs.iter().find(|verb| found.find_subcommand(verb).is_some()), None, "{command}");
            }
        }
        cli.debug_assert();
    }
}
