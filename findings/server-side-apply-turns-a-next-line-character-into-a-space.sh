#!/usr/bin/env bash
# kubectl and kube-apiserver 1.33.4:
# `kubectl apply --server-side` stores a space in place of U+0085, without a warning. Client-side apply
# stores the same file correctly. kubectl sends JSON, in which the character needs no escape. The API
# server reads an apply patch as YAML, in which it is a line break. Kubernetes 1.37.2 behaves the same way.
#
# Output seen, as bytes:
#   --server-side=false: 78 c2 85 79
#   --server-side=true: 78 20 79
#
# Pilothouse escapes the character when it applies a manifest.
set -euo pipefail

directory=$(mktemp -d)
trap 'kill -KILL $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$directory"' EXIT
cd "$directory"
micromamba create --yes --quiet --prefix "$directory/env" --channel conda-forge \
    kubernetes-server=1.33.4 kubernetes-client=1.33.4 etcd=3.4.16
PATH="$directory/env/bin:$PATH"

openssl req -x509 -newkey rsa:2048 -nodes -subj /O=system:masters/CN=admin \
    -addext subjectAltName=IP:127.0.0.1 -keyout key -out crt 2>/dev/null
url=http://127.0.0.1:12379
etcd --listen-client-urls=$url --advertise-client-urls=$url --listen-peer-urls=http://127.0.0.1:12380 2>etcd.log &
kube-apiserver --etcd-servers=$url --bind-address=127.0.0.1 --secure-port=12381 --advertise-address=192.0.2.1 \
    --tls-cert-file=crt --tls-private-key-file=key --client-ca-file=crt --service-account-issuer=https://test \
    --service-account-key-file=crt --service-account-signing-key-file=key 2>api.log &
k() {
    kubectl --kubeconfig=/dev/null --cache-dir=cache --server=https://127.0.0.1:12381 \
        --certificate-authority=crt --client-certificate=crt --client-key=key "$@"
}
for _ in $(seq 120); do k get namespace default >/dev/null 2>&1 && break; sleep 1; done

for mode in false true; do
    echo '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"a": "x\u0085y"}}' |
        k apply --server-side=$mode --filename=- >/dev/null
    echo "--server-side=$mode:$(k get configmap a --output='jsonpath={.data.a}' | od -An -tx1)"
    k delete configmap a >/dev/null
done | tee seen
[ "$(cat seen)" = $'--server-side=false: 78 c2 85 79\n--server-side=true: 78 20 79' ]
