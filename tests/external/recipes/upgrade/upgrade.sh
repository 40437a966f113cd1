#!/bin/sh
# Runs TestUpgrade in the deployed commit, and then on the same data in the working tree. Call it in the root of your
# module, with TEST_DATABASE_URL set. Without packages, it tests ./...
set -eu

fail() {
	echo "upgrade.sh: $1" >&2
	exit 1
}

[ $# -gt 0 ] || fail "usage: upgrade.sh DEPLOYED_COMMIT [PACKAGE...]"
deployed=$(git rev-parse --quiet --verify "$1^{commit}") || fail "this clone lacks the commit $1: fetch it"
shift
[ $# -gt 0 ] || set -- ./...
if git diff --quiet "$deployed" --; then
	fail "the working tree is the deployed commit, so there is nothing to compare"
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/old" "$work/data"
export UPGRADE_DIR="$work/data"
git -C "$(git rev-parse --show-toplevel)" archive -o "$work/old.tar" "$deployed"
tar -xf "$work/old.tar" -C "$work/old"

# go test passes if it finds no test, or if the test is skipped. So the old run leaves a file, and the new run removes it.
old_runs() {
	find "$UPGRADE_DIR" -name old-run.json
}

UPGRADE_RELEASE=old go test -C "$work/old/$(git rev-parse --show-prefix)" -tags upgrade -count=1 -run '^TestUpgrade$' "$@"
[ -n "$(old_runs)" ] || fail "TestUpgrade did not run in the deployed commit"

UPGRADE_RELEASE=new go test -tags upgrade -count=1 -run '^TestUpgrade$' "$@"
[ -z "$(old_runs)" ] || fail "TestUpgrade did not run in the working tree, for $(old_runs)"
