//! Installs `values-starter.yaml` with every part filled in, reads a deleted namespace in a clone, and brings
//! it back. All three follow their guides. The cloud and the Prometheus Operator's CRDs are fakes.

use std::os::unix::fs::symlink;

use k8s_openapi::api::core::v1::ConfigMap;
use management_cluster::{HUB_ADDRESS, ManagementCluster};
use serde_json::{Value, json};
use test_harness::hosted::{
    Helm, HostedApi, HostedPlane, Location, Release, Tenant, TestNodes, chart, helm_binary,
};
use test_harness::shell::Shell;
use test_harness::{
    Backups, Minio, Plane as _, SETTLE_TIMEOUT, binary, eventually, free_port, manual_block, manual_blocks,
    with_slow_polling,
};

use crate::hosted::lifecycle::identity_provider::IdentityProvider;
use crate::hosted::monitoring::install_custom_resources;
use crate::hosted::services::BALANCER;

/// The default Pods and etcd-backup.
const PODS: usize = 15;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_example_works_and_a_deleted_namespace_comes_back() {
    let nodes = TestNodes::own("example", |it| it.cloud = true).await;
    with_slow_polling(Box::pin(run(&nodes.cluster))).await;
    nodes.finish().await;
}

async fn run(cluster: &ManagementCluster) {
    install_custom_resources(cluster).await;
    let minio = Minio::start_in(&cluster.outside_network().unwrap(), HUB_ADDRESS).await;
    let provider = IdentityProvider::start(cluster, 1).await;
    let tenant = Tenant::new(&cluster.kubeconfig(), "tenant").await;
    let mut operator = Operator::new(&tenant, &Backups::at(minio.url("demo")));
    operator.write_example(&provider);

    let administer = manual_block("install-namespace");
    let store = manual_block("install-backup-secret");
    // The harness has created the namespace and the age identity.
    cluster.kubectl(administer.lines().last().unwrap().split(' ').skip(1)).await.unwrap();
    operator.run(store.split_once('\n').unwrap().1).await;
    operator.run(&manual_block("install-chart")).await;
    operator.run(&manual_block("install-kubeconfig")).await;

    let helm = Helm::new(helm_binary(), tenant.kubeconfig());
    let release = Release::new(&tenant, &helm, "demo", &[]);
    release.wait().await.unwrap();
    let hosted = HostedApi::new(cluster, &tenant, &release, SETTLE_TIMEOUT).await;
    let plane = HostedPlane { cluster, release: &release, hosted: &hosted, pods: PODS };
    // The shell has no route to the load balancer.
    let endpoint = plane.api_address().await.unwrap().reach().unwrap();
    let forward = format!("sed -i 's/{BALANCER}:6443/{}/' demo.kubeconfig", endpoint.socket);
    operator.run(&forward).await;

    create_objects(&operator, &tenant).await;
    operator.take_base().await;
    check_address(cluster, &hosted).await;
    check_monitoring_and_priority(&operator).await;
    operator.run(&manual_block("install-oidc-role")).await;
    let user = hosted.kubeconfig_with(&provider.log_in("kubernetes"));
    let list = async || hosted.kubectl_as(1, &user, &["get", "namespaces"]).await;
    eventually("an OIDC user lists the namespaces", SETTLE_TIMEOUT, list).await;

    let time = operator.run("date --utc +%FT%T.%3NZ").await;
    operator.examples.push(("2026-12-24T18:30:00Z", time.trim().to_owned()));
    operator.in_hosted("delete namespace shop").await;
    operator.in_hosted("create namespace later").await;
    operator.take_base().await;

    let inventory = "kubectl get deployments,statefulsets,services,pvc,secrets,configmaps --no-headers \
                     --output=custom-columns=:metadata.name,:metadata.uid";
    let before = operator.run(inventory).await;
    Box::pin(read_a_clone(&operator)).await;
    eventually("only the original's objects remain", SETTLE_TIMEOUT, async || {
        let after = operator.run(inventory).await;
        if after == before { Ok(()) } else { Err(format!("{before}became\n{after}")) }
    })
    .await;

    operator.run(&format!("{} --yes", manual_block("restore-namespace").trim())).await;
    let secret =
        "-n shop get secret password --output=jsonpath={.data.key}{.metadata.ownerReferences[0].name}";
    assert_eq!(operator.in_hosted(secret).await, "dmFsdWU=web");
    operator.in_hosted("-n shop get deployment/web service/web namespace/later node/worker").await;
    check_address(cluster, &hosted).await;
    let verified = operator.run("pilothouse backup verify -n tenant --release demo").await;
    assert!(verified.contains(" 0 damaged"), "{verified}");
}

/// Runs the guides' commands, with real values in place of their examples.
struct Operator {
    shell: Shell,
    examples: Vec<(&'static str, String)>,
}

impl Operator {
    fn new(tenant: &Tenant, backups: &Backups) -> Self {
        let shell = Shell::new(tenant);
        let directory = shell.directory();
        symlink(std::path::absolute(binary("pilothouse")).unwrap(), directory.join("pilothouse")).unwrap();
        std::fs::copy(backups.identity_file(), directory.join("identity.txt")).unwrap();
        for (name, value) in Minio::CREDENTIALS {
            std::fs::write(directory.join(name), value).unwrap();
        }
        let examples = vec![
            ("CHART", chart().display().to_string()),
            ("API_HOST", BALANCER.to_owned()),
            ("api.example.com", BALANCER.to_owned()),
            ("CLIENT_CIDR", "10.0.0.0/8".to_owned()),
            ("oidc:developers", "oidc:sailors".to_owned()),
            ("STORE_URL", backups.url.clone()),
            ("AGE_PUBLIC_KEY", backups.recipient()),
        ];
        Self { shell, examples }
    }

    fn fill_in(&self, text: &str) -> String {
        self.examples.iter().fold(text.to_owned(), |text, (example, value)| text.replace(*example, value))
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.shell.directory().join(name), self.fill_in(text)).unwrap();
    }

    /// Writes `demo.yaml`, which is the starter file with all values uncommented.
    fn write_example(&self, provider: &IdentityProvider) {
        let starter = std::fs::read_to_string(chart().join("values-starter.yaml")).unwrap();
        let lines = starter.lines().filter(|line| !line.contains("##"));
        let lines: Vec<_> = lines.map(|line| line.replacen("# ", "", 1)).collect();
        let mut values: Value = serde_saphyr::from_str(&lines.join("\n")).unwrap();
        let authenticator = provider.authenticator("kubernetes");
        for key in ["url", "certificateAuthority"] {
            values["apiServer"]["jwtAuthenticators"][0]["issuer"][key] = authenticator["issuer"][key].clone();
        }
        self.write("demo.yaml", &values.to_string());
    }

    async fn run(&self, commands: &str) -> String {
        Box::pin(self.shell.run(&["bash", "-euo", "pipefail"], &self.fill_in(commands))).await
    }

    /// Runs kubectl in the original hosted cluster.
    async fn in_hosted(&self, arguments: &str) -> String {
        self.run(&format!("kubectl --kubeconfig demo.kubeconfig {arguments}")).await
    }

    async fn take_base(&self) {
        eventually("a base is stored", SETTLE_TIMEOUT, async || {
            let output = self.run("pilothouse backup create -n tenant --release demo || true").await;
            if output.contains("Stored and verified") { Ok(()) } else { Err(output) }
        })
        .await;
    }
}

async fn check_address(cluster: &ManagementCluster, hosted: &HostedApi<'_>) {
    let node = cluster.node_states()[0].address.clone();
    cluster.outside_exec("ip", ["route", "replace", BALANCER, "via", node.as_str()]).await.unwrap();
    assert_eq!(hosted.kubeconfig_server(), format!("https://{BALANCER}:6443"));
    let list = async || hosted.kubectl_direct(Location::Outside, &["get", "namespaces"]).await;
    eventually("the load balancer leads to the API", SETTLE_TIMEOUT, list).await;
}

async fn check_monitoring_and_priority(operator: &Operator) {
    for (query, count) in [
        ("podmonitors,prometheusrules --selector=release=prometheus", 2),
        ("configmaps --selector=grafana_dashboard=1", 1),
        ("secret/demo-metrics-client", 1),
    ] {
        let names = operator.run(&format!("kubectl get {query} --output=name")).await;
        assert_eq!(names.lines().count(), count, "{query}: {names}");
    }
    let query = "kubectl get pods --selector='app.kubernetes.io/component notin (test,etcd-preflight)' \
                 --no-headers --output=custom-columns=:spec.priorityClassName";
    let classes = operator.run(query).await;
    assert_eq!(classes.split_whitespace().collect::<Vec<_>>(), ["hosted-control-plane"; PODS]);
}

/// Creates the namespace `shop`, and a fake Node whose API address the clone's values must allow for.
async fn create_objects(operator: &Operator, tenant: &Tenant) {
    operator.in_hosted("create namespace shop").await;
    operator.in_hosted("-n shop create service clusterip web --tcp=80").await;
    let deployment = "-n shop create deployment web --image=web --output=jsonpath={.metadata.uid}";
    let uid = operator.in_hosted(deployment).await;

    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": uid});
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "stringData": {"key": "value"},
        "metadata": {"name": "password", "namespace": "shop", "ownerReferences": [owner]},
    });
    let address = format!("{BALANCER}:6443");
    let node = json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": "worker", "annotations": {"pilothouse.io/api-address": address}},
        "status": {"nodeInfo": {"kubeletVersion": "v1.37.2"}, "conditions": [{"type": "Ready", "status": "True"}]},
    });
    operator.write("objects.json", &format!("{secret}\n{node}"));
    operator.in_hosted("create --filename=objects.json").await;

    eventually("the Node's address is recorded", SETTLE_TIMEOUT, async || {
        let data = tenant.objects::<ConfigMap>().get("demo-settings-record").await.unwrap().data.unwrap();
        let record: Value = serde_json::from_str(&data["settings.json"]).unwrap();
        if record["nodes"]["addresses"][0] == address { Ok(()) } else { Err(record) }
    })
    .await;
}

async fn read_a_clone(operator: &Operator) {
    let values = manual_block("clone-values");
    let [start, forward, remove] = manual_blocks("clone-commands");
    operator.write("clone.yaml", &values.replace("API_HOST", "api.example.com"));
    operator.run(&start).await;
    let manifest = operator.run("helm get manifest clone").await;
    for text in ["type: LoadBalancer", "kind: PodMonitor", "priorityClassName"] {
        assert!(!manifest.contains(text), "the clone has {text}");
    }
    let deployments = operator.run("kubectl get deployments --output=name").await;
    assert!(!deployments.contains("clone-etcd-backup"), "{deployments}");

    let commands = format!(
        "{} &> forwarded &
         trap 'kill $! || true' EXIT
         until grep -qs Forwarding forwarded; do kill -0 $!; sleep 0.2; done
         kubectl --kubeconfig demo.kubeconfig --server https://127.0.0.1:16443 -n shop get secret password",
        forward.trim()
    );
    operator.run(&commands.replace("16443", &free_port().to_string())).await;
    operator.run(&remove).await;
}
