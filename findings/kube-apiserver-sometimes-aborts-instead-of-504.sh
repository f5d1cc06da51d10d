#!/usr/bin/env bash
# kube-apiserver 1.34.3 with etcd 3.4.16:
# A GET that reaches its `timeout` while etcd is paused can get 504. The same request can also get no
# response, because the server closes their HTTP/1.1 connection. Kubernetes 1.37.2 does that too.
#
# Output seen (the counts vary):
#   504: 99, no response: 201
#
# Pilothouse counts such a closed connection as a timeout, not as a dead server. This script needs root.
set -euo pipefail

if [ "${1:-}" != inside ]; then
    directory=$(mktemp -d)
    trap 'rm -rf "$directory"' EXIT
    micromamba create --yes --quiet --prefix "$directory/env" --channel conda-forge \
        kubernetes-server=1.34.3 etcd=3.4.16
    PATH="$directory/env/bin:$PATH" unshare --net --pid --fork --kill-child --wd="$directory" \
        bash "$(realpath "$0")" inside
    exit
fi

retry() { for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep 1; done; "$@"; }
ip link set lo up
ip address add 192.0.2.2/32 dev lo
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -keyout key -out crt 2>/dev/null
etcd 2>etcd.log &
etcd=$!
echo 'token,admin,admin,system:masters' >tokens
kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=192.0.2.2 --token-auth-file=tokens \
    --tls-cert-file=crt --tls-private-key-file=key --service-account-issuer=https://test \
    --service-account-key-file=crt --service-account-signing-key-file=key 2>api.log &
get() { curl --silent --http1.1 --insecure --noproxy '*' --header 'Authorization: Bearer token' "$@"; }
retry get --fail https://127.0.0.1:6443/readyz

kill -STOP "$etcd"
for _ in $(seq 300); do
    get --output /dev/null --write-out '%{http_code}\n' \
        'https://127.0.0.1:6443/api/v1/namespaces/default?timeout=50ms' || true
done >codes
kill -CONT "$etcd"
echo "504: $(grep -c 504 codes), no response: $(grep -c 000 codes)"
grep -q 504 codes
grep -q 000 codes
