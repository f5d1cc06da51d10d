#!/usr/bin/env bash
# etcd 3.7.3:
# If two well-formed flags conflict, etcd logs the reason at the level `warn` and exits with code 1.
# With --log-level=error, it prints nothing at all. A tool that looks for an error or a fatal line
# finds none at any level.
#
# Output seen:
#   --log-level=info: exit code 1, "failed to verify flags" at level warn
#   --log-level=error: exit code 1, 0 bytes of output
#
# Pilothouse's supervisor recognizes this warning, and shows it as the cause of the exit.
set -euo pipefail

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
go mod init finding 2>/dev/null
go get go.etcd.io/etcd/server/v3@v3.7.3 2>/dev/null
CGO_ENABLED=0 go build -trimpath -gcflags=all=-dwarf=false -o etcd go.etcd.io/etcd/server/v3

# The default election timeout is too short for this heartbeat interval.
start() {
    local code=0
    timeout 20 ./etcd --heartbeat-interval=500 "--log-level=$1" >output 2>&1 || code=$?
    [ "$code" = 1 ]
}
start info
grep -q '^{"level":"warn".*"failed to verify flags"' output
echo '--log-level=info: exit code 1, "failed to verify flags" at level warn'
start error
[ ! -s output ]
echo "--log-level=error: exit code 1, 0 bytes of output"
