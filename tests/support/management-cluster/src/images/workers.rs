//! The images on workers: the add-ons of a hosted cluster, and stand-ins for the images of
//! upstream's end-to-end tests.
//!
//! Names and tags are those of test/utils/image/manifest.go in k8s.io/kubernetes. The contents
//! follow the Dockerfiles in test/images, with the host's programs instead of Alpine's.

use std::path::Path;

use super::files::{Entry, Files};
use super::{ComponentVersions, StandIn, of_konnectivity, of_nodes};
use crate::command::Command;
use crate::error::Result;
use crate::options::{Binaries, find};

/// Upstream's all-purpose test program, with a shell and network tools.
pub const AGNHOST_IMAGE: &str = "registry.k8s.io/e2e-test-images/agnhost:2.66.1";
/// Upstream's example of an aggregated API server, built from the pinned version of Kubernetes.
const SAMPLE_API_SERVER_IMAGE: &str = "registry.k8s.io/e2e-test-images/sample-apiserver:1.29.2";
/// The etcd that upstream's tests run next to the sample API server.
const TEST_ETCD_IMAGE: &str = "registry.k8s.io/etcd:3.7.0-0";
/// The chart's default, which is kubeadm's. The stand-in has the nodes' newer CoreDNS.
const HOSTED_DNS_IMAGE: &str = "registry.k8s.io/coredns/coredns:v1.14.6";

const USERS: &str = "root:x:0:0:root:/:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n\
                     user-defined-in-image:x:1000:1000::/:/bin/sh\n";
const GROUPS: &str = "root:x:0:\nnobody:x:65534:\nuser-defined-in-image:x:1000:\n\
                      group-defined-in-image:x:50000:user-defined-in-image\n";

/// The images that every worker needs.
pub(crate) async fn of_add_ons(binaries: &Binaries, versions: &ComponentVersions) -> Result<Vec<StandIn>> {
    let [pause, dns] = of_nodes(binaries);
    Ok(vec![
        StandIn { aliases: vec!["registry.k8s.io/pause:3.10.2".to_owned()], ..pause },
        StandIn { aliases: vec![HOSTED_DNS_IMAGE.to_owned()], ..dns },
        of_konnectivity(binaries, "proxy-agent"),
        of_kube_proxy(&binaries.node_tools, versions).await?,
    ])
}

/// The image of the kube-proxy in `directory`.
pub(crate) async fn of_kube_proxy(directory: &Path, versions: &ComponentVersions) -> Result<StandIn> {
    let reference = format!("registry.k8s.io/kube-proxy:v{}", versions.kubernetes);
    // Without this file, nft lists protocols by number. A restarted kube-proxy then takes the
    // entries of all Services for stale, and deletes them.
    let protocols = Entry::Text("tcp 6 TCP\nudp 17 UDP\nsctp 132 SCTP\n".to_owned());
    let files = Files::default().with("/etc/protocols", protocols).with("/tmp", Entry::Scratch);
    Ok(StandIn {
        files: files.with_programs(&["nft"]).await?,
        ..StandIn::new(&reference, directory.join("kube-proxy"), "/usr/local/bin/kube-proxy")
    })
}

/// The images of upstream's tests, from the programs and files in `tools`. Without the sample API
/// server, these are only busybox and agnhost.
pub(crate) async fn of_tests(tools: &Path, etcd: StandIn) -> Result<Vec<StandIn>> {
    let name = |image: &str| format!("registry.k8s.io/e2e-test-images/{image}");
    let source = |path: &str| Entry::Copy(tools.join("images").join(path));
    let shell = busybox().await?;
    let with_shell = |image: &str, instructions| -> Result<StandIn> {
        let plain = StandIn::new(&name(image), find("busybox")?, "/bin/busybox");
        Ok(StandIn { files: shell.clone(), instructions, ..plain })
    };
    let agnhost = |reference: &str| StandIn {
        entrypoint: true,
        ..StandIn::new(reference, tools.join("agnhost"), "/agnhost")
    };

    let network_tools = ["bash", "curl", "dig", "getent", "ip", "nc", "socat", "ss"];
    let with_network_tools = shell.clone().with_programs(&network_tools).await?;
    let nginx = with_shell(
        "nginx:1.27.0-2",
        r#"CMD ["sh", "-c", "trap exit TERM; httpd -h /html; sleep 1d & wait"]"#,
    )?;
    let mut images = vec![
        with_shell("busybox:1.37.0-2", r#"CMD ["sh"]"#)?,
        StandIn {
            files: with_network_tools
                // Debian's busybox shell would prefer its own nc to the one on the PATH.
                .with("/bin/sh", Entry::Link("bash".to_owned()))
                .with("/agnhost-2", Entry::Link("agnhost".to_owned()))
                .with("/localhost.crt", source("agnhost/porter/localhost.crt"))
                .with("/localhost.key", source("agnhost/porter/localhost.key"))
                .with("/uploads", Entry::Scratch),
            instructions: r#"CMD ["pause"]"#,
            aliases: vec![name("agnhost:2.55"), name("glibc-dns-testing:2.1.1")],
            ..agnhost(AGNHOST_IMAGE)
        },
    ];

    let sample_api_server = tools.join("sample-apiserver");
    if !sample_api_server.exists() {
        return Ok(images);
    }

    images.extend([
        // The tests need some web server, and Debian's nginx package would start one on the host.
        StandIn {
            files: shell.clone().with("/html/index.html", Entry::Text("a stand-in for nginx\n".to_owned())),
            aliases: vec![name("nginx:1.28.0-2")],
            ..nginx
        },
        StandIn {
            files: Files::default().with("/data.json", source("nautilus/html/data.json")),
            instructions: r#"CMD ["test-webserver"]"#,
            ..agnhost(&name("nautilus:1.8"))
        },
        StandIn {
            entrypoint: true,
            ..StandIn::new(SAMPLE_API_SERVER_IMAGE, sample_api_server, "/sample-apiserver")
        },
        StandIn { aliases: vec![TEST_ETCD_IMAGE.to_owned()], ..etcd },
    ]);
    Ok(images)
}

/// The host's busybox with its links, and the other files of a minimal system.
pub(super) async fn busybox() -> Result<Files> {
    let mut files = Files::default()
        .with("/etc/passwd", Entry::Text(USERS.to_owned()))
        .with("/etc/group", Entry::Text(GROUPS.to_owned()))
        .with("/etc/nsswitch.conf", Entry::Text("hosts: files dns\n".to_owned()))
        .with("/tmp", Entry::Scratch);
    for directory in ["/sbin", "/usr/bin", "/usr/sbin"] {
        files = files.with(directory, Entry::Link("/bin".to_owned()));
    }
    let applets = Command::system("busybox")?.arguments(["--list"]).run().await?.output;
    for applet in applets.lines().filter(|applet| *applet != "busybox") {
        files = files.with(&format!("/bin/{applet}"), Entry::Link("busybox".to_owned()));
    }
    files.with_programs(&["busybox"]).await
}
