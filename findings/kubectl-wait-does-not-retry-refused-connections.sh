#!/usr/bin/env bash
# kubectl 1.34.3: `kubectl wait --for=create --timeout=60s` does not wait for an API server that is
# still starting. It exits at once when the connection is refused, although its timeout has not
# passed and the object does not exist yet.
#
# Output seen, after less than a second, with exit code 1:
#   The connection to the server 127.0.0.1:1 was refused - did you specify the right host or port?
#
# So a `helm test` Pod cannot use `kubectl wait` to wait for a new control plane. The Pilothouse
# chart waits with a startup probe instead, and the `hosted` suite tests that.
set -euo pipefail

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
micromamba create --yes --quiet --prefix "$directory/env" --channel conda-forge kubernetes-client=1.34.3

# Nothing listens on port 1.
started=$SECONDS
status=0
output=$(HOME="$directory" KUBECONFIG=/dev/null "$directory/env/bin/kubectl" \
    --server=https://127.0.0.1:1 --token=unused \
    wait namespace/default --for=create --timeout=60s 2>&1) || status=$?
elapsed=$((SECONDS - started))

echo "exit code $status after $elapsed s: $(tail -n 1 <<<"$output")"
[ "$status" = 1 ]
[ "$elapsed" -lt 30 ]
grep --quiet 'The connection to the server 127.0.0.1:1 was refused' <<<"$output"
