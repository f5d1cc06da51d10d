#!/usr/bin/env bash
# kube-apiserver 1.34.3 with etcd 3.4.16:
# The loopback client uses HTTPS_PROXY if --bind-address names an address other than loopback. With
# 0.0.0.0, it connects directly. The API server's own startup requests then depend on the proxy.
# Kubernetes 1.37.2 behaves the same way.
#
# Output seen:
#   0.0.0.0: 0 connections through the proxy
#   192.0.2.2: CONNECT 192.0.2.2:6443
#
# Pilothouse adds the bind address to the API server's NO_PROXY. This script needs root.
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

# A working proxy that records its requests.
touch requests
cat >proxy <<'END'
read -r method target _
while read -r line && [ "${#line}" -gt 1 ]; do :; done
echo "$method $target" >>requests
printf 'HTTP/1.1 200 OK\r\n\r\n'
exec socat - "TCP:$target"
END
socat TCP-LISTEN:3128,fork EXEC:'bash proxy' 2>proxy.log &

start_once() {
    HTTPS_PROXY=http://127.0.0.1:3128 NO_PROXY=localhost kube-apiserver --bind-address="$1" \
        --etcd-servers=http://127.0.0.1:2379 --advertise-address=192.0.2.2 --authorization-mode=RBAC \
        --tls-cert-file=crt --tls-private-key-file=key --service-account-issuer=https://test \
        --service-account-key-file=crt --service-account-signing-key-file=key 2>api.log &
    retry curl --silent --fail --insecure --noproxy '*' https://192.0.2.2:6443/readyz
    kill $!
    wait $!
}
start_once 0.0.0.0
echo "0.0.0.0: $(wc -l <requests) connections through the proxy"
[ ! -s requests ]
start_once 192.0.2.2
echo "192.0.2.2: $(sort -u requests)"
grep -q 'CONNECT 192.0.2.2:6443' requests
