"""Sends the same calls over HTTP to OpenFGA and to the server under test, and reports each kind of difference.

Statuses, error codes and bodies must be equal, apart from the values of ids, times and tokens, and the texts of errors.
A difference fails the run unless `accepted` lists it, or OpenFGA is no reliable judge of the call: it ran out of time,
it also gives the tested answer when asked again or on SQLite, or its own checks confirm the tested list.
"""

from collections import Counter, defaultdict
from contextlib import ExitStack

from servers import Setup

from . import cases
from .accepted import EVALUATIONS
from .api import Call, Client
from .compare import DEADLINE_S, REFERENCE_FLAGS, Difference, Pair, Verdict
from .report import show
from .scenario import Scenario
from .shrink import shrink


class ReferenceTooSlow(Exception):
    """Ends a script, whose later calls would be just as slow."""


def run(setup: Setup) -> bool:
    with ExitStack() as stack:
        sqlite = setup.migrate("sqlite", f"file:{setup.folder}/openfga.db?_pragma=synchronous(OFF)")
        pair = Pair(
            reference=Client(setup.openfga(stack, *REFERENCE_FLAGS).http),
            tested=Client(setup.server_under_test(stack).http),
            sqlite=Client(setup.openfga(stack, *REFERENCE_FLAGS, *sqlite).http),
        )
        found, outcomes = compare(pair, setup.options.seeds)
        for verdict in Verdict:
            for (_, kind), group in sorted(item for item in found.items() if item[0][0] == verdict.value):
                seed, example = min(
                    group, key=lambda one: sum(len(str(call)) for call in (*one[1].history, one[1].call))
                )
                print(f"\n{verdict.value}, {len(group)} times, as in seed {seed}: {kind}")
                if verdict in (Verdict.DIFFERENT, Verdict.INCONSISTENT):
                    show(shrink(pair, example, setup.options.shrink_s))
    print("\nOpenFGA's successes and errors:")
    for method in sorted({method for method, _ in outcomes}):
        print(f"  {method}: {outcomes[method, True]} and {outcomes[method, False]}")
    counts = {
        verdict: sum(len(group) for key, group in found.items() if key[0] == verdict.value) for verdict in Verdict
    }
    print(f"{outcomes.total()} calls; " + "; ".join(f"{verdict.value}: {count}" for verdict, count in counts.items()))
    return counts[Verdict.DIFFERENT] == 0


def compare(pair: Pair, seeds: range) -> tuple[dict[tuple[str, str], list[tuple[int, Difference]]], Counter]:
    """Returns the differences with their seeds by verdict and kind, and how often each method succeeded and failed."""
    found, outcomes = defaultdict(list), Counter()

    def send(call: Call) -> bool:
        """Returns whether both servers applied a mutation."""
        applied = len(pair.history)
        theirs, difference = pair.send(call)
        outcomes[call.method, theirs.ok] += 1
        if difference:
            found[difference.verdict.value, difference.kind].append((seed, difference))
        if call.method in EVALUATIONS and theirs.elapsed_s >= DEADLINE_S:
            raise ReferenceTooSlow
        return len(pair.history) > applied

    for seed in seeds:
        for script in cases.SCRIPTS if seed == 0 else [Scenario(seed).run]:
            pair.restore([])
            if send(Call("CreateStore", {"name": "differential"}, binds="<store>")):
                try:
                    script(send)
                except ReferenceTooSlow:
                    print(f"seed {seed} ends early, because OpenFGA ran out of time")
        if seed % 10 == 0:
            print(f"after seed {seed}: {outcomes.total()} calls, {len(pair.confirmed)} kinds of difference")
    return found, outcomes
