#!/usr/bin/env bash
# kube-apiserver 1.34.3 with etcd 3.4.16:
# --etcd-prefix does not apply to the key that coordinates compaction. With an
# etcd user that is limited to the prefix, the API server is ready, but never compacts. The database
# then grows until it reaches its quota. Kubernetes 1.37.2 with etcd 3.7.3 behaves the same way.
#
# Output seen:
#   readyz: ok
#   get "compact_rev_key" failed: etcdserver: permission denied
#   compact failed: etcdserver: permission denied
#   revision 1 is still readable
#
# Pilothouse turns the API server's compaction off for a shared etcd, which must compact itself.
set -euo pipefail

directory=$(mktemp -d)
trap 'kill -KILL $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$directory"' EXIT
cd "$directory"
micromamba create --yes --quiet --prefix "$directory/env" --channel conda-forge kubernetes-server=1.34.3 etcd=3.4.16
PATH="$directory/env/bin:$PATH"
retry() { for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep 1; done; "$@"; }

# One self-signed certificate serves as CA, server and the user `tenant`.
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=tenant -addext subjectAltName=IP:127.0.0.1 \
    -keyout key -out crt 2>/dev/null
url=https://127.0.0.1:12379
etcd --listen-client-urls=$url --advertise-client-urls=$url --listen-peer-urls=http://127.0.0.1:12380 \
    --client-cert-auth --trusted-ca-file=crt --cert-file=crt --key-file=key 2>etcd.log &
ctl() { etcdctl --endpoints=$url --cacert=crt --cert=crt --key=key "$@" >/dev/null; }
retry ctl get key
for user in root tenant; do
    ctl user add $user --no-password
    ctl role add $user
    ctl user grant-role $user $user
done
ctl role grant-permission tenant --prefix readwrite /tenant/
ctl auth enable

kube-apiserver --etcd-servers=$url --etcd-cafile=crt --etcd-certfile=crt --etcd-keyfile=key \
    --etcd-prefix=/tenant --etcd-compaction-interval=1s --bind-address=127.0.0.1 --secure-port=12381 \
    --advertise-address=192.0.2.1 --tls-cert-file=crt --tls-private-key-file=key --authorization-mode=RBAC \
    --service-account-issuer=https://test --service-account-key-file=crt \
    --service-account-signing-key-file=key 2>api.log &
readyz() { curl --silent --fail --noproxy '*' --cacert crt https://127.0.0.1:12381/readyz; }
has_tried_three_times() { [ "$(grep -c 'compact failed' api.log)" -ge 3 ]; }
retry has_tried_three_times
retry readyz
echo "readyz: $(readyz)"
grep -m1 -o 'get "compact_rev_key" failed: .*permission denied' api.log
grep -m1 -o 'compact failed: .*permission denied' api.log
ctl get /tenant/key --rev=1
echo "revision 1 is still readable"
