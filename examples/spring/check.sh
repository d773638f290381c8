#!/usr/bin/env bash
# Lints the application, and tests it against PostgreSQL and the nodes of PORTCULLIS_BIN: `check.sh CACHE_FOLDER [lint|test]`
set -euo pipefail
case ${2:-both} in
    lint | test | both) part=${2:-both} ;;
    *) echo "unknown part \`$2\`: give \`lint\` or \`test\`" >&2 && exit 2 ;;
esac
. "$(dirname "$0")/../../sdk/java/tools/environment.sh"
unset PORTCULLIS_TEST_ENDPOINT

maven --file "$sdk/client" -Dmaven.test.skip install
tar -C "$repository" --exclude=target --exclude=R__portcullis.sql -c examples/spring | tar -C "$scratch" -x
project=$scratch/examples/spring

if [ "$part" != test ]; then
    maven --file "$project" --activate-profiles lint test-compile
    # Among the SDK's sources, these are checked by the SDK's rules.
    cp -R "$project/src" "$sdk/client/src/example"
    # A quiet Maven would not list the violations.
    mvn --batch-mode "-Dmaven.repo.local=$cache/repository" --file "$sdk/client" --activate-profiles lint \
        checkstyle:check@google checkstyle:check@line-length >"$scratch/log" || { cat "$scratch/log" >&2 && exit 1; }
fi
if [ "$part" != lint ]; then
    maven --file "$project" test

    # The manual's project has two of these files, the manual's two blocks of Java, and no database.
    package=java/com/example/documents
    block() { awk -v wanted="$1" '/^```/ { inside = $0 == "```java" && ++count == wanted; next } inside' "$repository/docs/integrate/clients.md"; }
    rm -r "$project"/{target,src/main/resources} "$project/src/test/$package"/* "$project/src/main/$package"/{Documents,Relationships}.java
    block 1 >"$project/src/main/$package/Application.java"
    block 2 >"$project/src/test/$package/ApplicationTest.java"
    maven --file "$project" -DfailIfNoTests -Dspring.autoconfigure.exclude=org.springframework.boot.jdbc.autoconfigure.DataSourceAutoConfiguration test
fi
