#!/usr/bin/env bash
# Tests the application against PostgreSQL and `portcullis dev`, which it starts: `test.sh CACHE_FOLDER [PYTEST_OPTION…]`.
set -euo pipefail
# shellcheck source=environment.sh
source "$(dirname "$0")/environment.sh"

PYTHONPATH=$PYTHONPATH:$PWD pytest --quiet --tb=short -p no:cacheprovider --basetemp "$scratch/tmp" tests "${@:2}"
