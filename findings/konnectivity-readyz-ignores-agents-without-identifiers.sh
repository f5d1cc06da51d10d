#!/usr/bin/env bash
# apiserver-network-proxy v0.37.2: with --proxy-strategies=destHost,default, the server's /readyz
# counts only the agents of the first strategy. A server whose agents have no --agent-identifiers
# carries traffic through them, but reports that it has no agent. Output:
#
#   through the tunnel: ok
#   readyz: no connection to any proxy agent
#
# konnectivity-supervisor therefore counts agents from the server's metrics.
set -euo pipefail
folder=$(mktemp -d)
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null; rm -rf "$folder"' EXIT
cd "$folder"

module=sigs.k8s.io/apiserver-network-proxy
go mod init finding 2>/dev/null
go mod edit -require="$module@v0.37.2" -require="$module/konnectivity-client@v0.37.2"
CGO_ENABLED=0 go build -mod=mod -trimpath -gcflags=all=-dwarf=false -o . "$module/cmd/server" "$module/cmd/agent"
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=finding \
    -addext subjectAltName=IP:127.0.0.1 -keyout key -out certificate 2>/dev/null

./server --mode=http-connect --proxy-strategies=destHost,default --uds-name=socket --server-port=0 \
    --cluster-cert=certificate --cluster-key=key --agent-bind-address=127.0.0.1 --agent-port=18091 \
    --health-bind-address=127.0.0.1 --health-port=18092 --admin-port=18095 2>/dev/null &
pids+=($!)
./agent --ca-cert=certificate --proxy-server-port=18091 --health-server-host=127.0.0.1 \
    --health-server-port=18093 --admin-server-port=18094 2>/dev/null &
pids+=($!)

page=$(curl --silent --fail --retry 30 --retry-delay 1 --retry-all-errors --unix-socket socket \
    --request-target http://127.0.0.1:18093/healthz http://127.0.0.1:18093/)
readyz=$(curl --silent http://127.0.0.1:18092/readyz)
echo "through the tunnel: $page"
echo "readyz: $readyz"
[ "$page" = ok ] && [ "$readyz" != ok ]
