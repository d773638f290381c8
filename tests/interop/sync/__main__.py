"""Runs `portcullis sync` against PostgreSQL. Usage, in tests/interop: python -m sync PORTCULLIS PREFIX [-k PATTERN]

PREFIX is an installation of PostgreSQL 18. The system's server and `pgbouncer` must be installed too. `SYNC_SEED` selects other histories.
"""

import sys
import unittest

from sync.fixtures import Case, prepare


class Result(unittest.TextTestResult):
    def addFailure(self, test, err):
        super().addFailure(test, err)
        if isinstance(test, Case) and test.log.exists():
            print(f"-- the end of the sync log:\n{test.log.read_text()[-2000:]}", file=sys.stderr)


with prepare():
    runner = unittest.TextTestRunner(verbosity=2, warnings="ignore")
    runner.resultclass = Result  # type: ignore[assignment]
    arguments = ["sync", *sys.argv[3:], "sync.scenarios", "sync.interference", "sync.lifetime", "sync.histories"]
    result = unittest.main(None, argv=arguments, testRunner=runner, exit=False).result
sys.exit(not (result.testsRun and result.wasSuccessful()))
