//! The `pilothouse` command works through proxies, and restores from a Pod as its guide says.

use kube::config::Kubeconfig;
use management_cluster::HUB_ADDRESS;
use pki_age::Identity;
use test_harness::hosted::{Release, Tenant, TestNodes, chart};
use test_harness::{Minio, binary, free_port};

use crate::hosted::shell::{Shell, guide_blocks};

const GUIDE: &str = "run-the-command-in-a-pod.md";
const BASH: &[&str] = &["bash", "-exo", "pipefail"];

/// Loopback addresses never use a proxy, so the server gets a name that only the proxies resolve.
const THROUGH_PROXIES: &str = r#"
trap 'jobs -p | xargs -r kill' EXIT
mount --bind /dev/null /etc/resolv.conf
echo "$API_HOST api.test" > hosts
start() { unshare --mount sh -c 'mount --bind hosts /etc/hosts && exec "$@"' sh "$@" &>> proxies.log & }
printf '%s\n' 'Listen 127.0.0.1' "Port $HTTP_PORT" 'BasicAuth user secret' > tinyproxy.conf
start tinyproxy -d -c tinyproxy.conf
start microsocks -i 127.0.0.1 -p "$SOCKS_PORT" -u user -P p@ss
for port in "$HTTP_PORT" "$SOCKS_PORT"; do
  timeout 30 bash -c "until : > /dev/tcp/127.0.0.1/$port; do sleep 0.1; done"
done
http=user:secret@127.0.0.1:$HTTP_PORT socks=user:p%40ss@127.0.0.1:$SOCKS_PORT
unset HTTPS_PROXY https_proxy NO_PROXY no_proxy
cp "$KUBECONFIG" private
export KUBECONFIG=private
kubectl config set-cluster tenant --server "https://api.test:$API_PORT" --tls-server-name "$API_HOST"

demo() { pilothouse "$@" --release demo --request-timeout 30s; }
# `kubeconfig --ttl` forwards a port, and `backup list` runs a command in a Pod.
both_connect() { kubectl get pod demo-etcd-0; demo kubeconfig --ttl 1h > issued; demo backup list; }
neither_connects() { ! kubectl get --raw /version && ! demo backup list; }
HTTPS_PROXY=http://$http NO_PROXY=127.0.0.1,.api.test, both_connect
https_proxy=$http both_connect
HTTPS_PROXY=socks5h://$socks both_connect
HTTPS_PROXY=http://$http NO_PROXY='*.test' neither_connects
kubectl config set-cluster tenant --proxy-url "socks5://$socks"
HTTPS_PROXY=http://127.0.0.1:1 NO_PROXY='*' both_connect
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_works_through_proxies_and_restores_from_a_pod() {
    let nodes = TestNodes::shared(1).await;
    let minio = Minio::start_in(&nodes.cluster.outside_network().unwrap(), HUB_ADDRESS).await;
    let tenant = Tenant::new(&nodes.cluster.kubeconfig(), "tenant").await;
    let cluster = Kubeconfig::read_from(tenant.kubeconfig()).unwrap().clusters.remove(0).cluster.unwrap();
    let server: reqwest::Url = cluster.server.unwrap().parse().unwrap();
    let shell = Shell::new(&tenant).with_environment(vec![
        ("API_HOST", server.host_str().unwrap().to_owned()),
        ("API_PORT", server.port().unwrap().to_string()),
        ("HTTP_PORT", free_port().to_string()),
        ("SOCKS_PORT", free_port().to_string()),
    ]);
    let path = |name: &str| shell.directory().join(name);
    std::os::unix::fs::symlink(std::path::absolute(binary("pilothouse")).unwrap(), path("pilothouse"))
        .unwrap();

    let (identity, url) = (Identity::generate_text(), minio.url("demo"));
    std::fs::write(path("identity.txt"), &identity).unwrap();
    let install = format!(
        "kubectl create secret generic backup-credentials {}
         helm install demo {} {} --set konnectivity.enabled=false \
           --set 'backup.url={url},backup.credentialsSecret=backup-credentials,backup.recipients={{{}}}'
         pilothouse wait --release demo --timeout 5m --request-timeout 30s",
        Minio::CREDENTIALS.map(|(key, value)| format!("--from-literal={key}={value}")).join(" "),
        chart().display(),
        Release::values_file("values-small.yaml"),
        identity.parse::<Identity>().unwrap().recipient(),
    );
    shell.run(BASH, &install).await;
    println!("{}", shell.run(&[&["unshare", "--mount"], BASH].concat(), THROUGH_PROXIES).await);

    std::fs::remove_file(path("pilothouse")).unwrap();
    let [manifest] = guide_blocks(GUIDE, "yaml");
    let manifest = manifest.replace("registry.example/team", "localhost/pilothouse");
    std::fs::write(path("pilothouse.yaml"), manifest.replace("VERSION", env!("CARGO_PKG_VERSION"))).unwrap();
    let [start, preview, list, remove] = guide_blocks(GUIDE, "sh");
    let preview = preview.trim().replace("2026-12-24T18:30:00Z", "$time");
    let list = list.replace("URL", &format!("'{url}'"));
    let commands = format!(
        r#"{start}
        kubectl wait configmap/demo-version-record --for=create --timeout=2m
        pilothouse backup create --release demo
        time=$(date --utc +%FT%T.%3NZ)
        pilothouse kubeconfig --release demo --ttl 1h > issued
        pilothouse backup create --release demo
        {list}
        {preview} --yes | tee restored
        undo=$(grep -e --timeline restored)
        eval "${{undo% --yes}} < identity.txt"
        test -z "$(kubectl logs pilothouse)"
        {remove}"#
    );
    let output = shell.run(BASH, &commands).await;
    println!("{output}");
    for expected in ["tenant.demo_", "Restored ", "its backup continues", "Add --yes"] {
        assert!(output.contains(expected), "{expected}");
    }
    nodes.finish().await;
}
