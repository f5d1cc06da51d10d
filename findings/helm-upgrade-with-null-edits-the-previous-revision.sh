#!/usr/bin/env bash
# Helm 4.2.0: `helm upgrade --reset-then-reuse-values --set KEY=null` also erases the key in the stored
# values of the previous revision. A rollback restores the objects, but the next upgrade silently drops
# the value again.
#
# Output seen:
#   revision 1 before the upgrade: {"color":"red"}
#   revision 1 after the upgrade: {"color":null}
#   after the rollback: color: "red"
#   after an unrelated upgrade: color: "none"
#
# So the guide on scoped kubeconfigs says to keep the entries in a values file.
set -euo pipefail

directory=$(mktemp -d)
trap 'kill -KILL $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$directory"' EXIT
cd "$directory"
micromamba create --yes --quiet --prefix "$directory/env" --channel conda-forge \
    kubernetes-helm=4.2.0 kubernetes-server=1.34.3 etcd=3.4.16
export PATH="$directory/env/bin:$PATH" HOME=$directory KUBECONFIG=$directory/kubeconfig

openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=admin/O=system:masters \
    -addext subjectAltName=IP:127.0.0.1 -keyout key -out crt 2>/dev/null
url=http://127.0.0.1:12389
etcd --listen-client-urls=$url --advertise-client-urls=$url --listen-peer-urls=http://127.0.0.1:12390 2>etcd.log &
kube-apiserver --etcd-servers=$url --bind-address=127.0.0.1 --secure-port=12391 --client-ca-file=crt \
    --advertise-address=192.0.2.1 --tls-cert-file=crt --tls-private-key-file=key \
    --service-account-issuer=https://test --service-account-key-file=crt \
    --service-account-signing-key-file=key 2>api.log &
cat >kubeconfig <<'END'
clusters: [{name: a, cluster: {server: "https://127.0.0.1:12391", certificate-authority: crt}}]
users: [{name: a, user: {client-certificate: crt, client-key: key}}]
contexts: [{name: a, context: {cluster: a, user: a}}]
current-context: a
END
curl --silent --fail --noproxy '*' --cacert crt --cert crt --key key --retry 180 --retry-delay 1 \
    --retry-all-errors --output namespace https://127.0.0.1:12391/api/v1/namespaces/default

mkdir -p chart/templates
echo '{apiVersion: v2, name: demo, version: 1.0.0}' >chart/Chart.yaml
cat >chart/templates/map.yaml <<'END'
apiVersion: v1
kind: ConfigMap
metadata: {name: demo}
data:
  color: {{ .Values.color | default "none" | quote }}
END
expect() { echo "$1: $2"; [ "$2" = "$3" ]; }
first() { helm get values demo --revision 1 --output json; }
rendered() { helm get manifest demo | grep -o 'color:.*'; }

helm install demo ./chart --set color=red >/dev/null
expect "revision 1 before the upgrade" "$(first)" '{"color":"red"}'
helm upgrade demo ./chart --reset-then-reuse-values --set color=null >/dev/null
expect "revision 1 after the upgrade" "$(first)" '{"color":null}'
helm rollback demo 1 >/dev/null
expect "after the rollback" "$(rendered)" 'color: "red"'
helm upgrade demo ./chart --reset-then-reuse-values --set other=1 >/dev/null
expect "after an unrelated upgrade" "$(rendered)" 'color: "none"'
