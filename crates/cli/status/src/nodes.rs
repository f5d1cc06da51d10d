//! Summarizes the hosted cluster's nodes and their konnectivity agents. No I/O.

use base_names::Component;
use net_health::{NodeOutage, State};

use crate::row::InstanceStatus;

const NO_AGENT: &str = "No agent is connected, so logs, exec, webhooks and aggregated APIs fail.";

/// Returns the lines that follow the table. They are empty if there is nothing to report.
pub(crate) fn summary(statuses: &[InstanceStatus]) -> String {
    let api_servers = || statuses.iter().filter(|status| status.component == Component::KubeApiserver);
    if api_servers().next().is_some() && api_servers().all(|it| it.state == State::Asleep.to_string()) {
        return "\nThe control plane is asleep. The next connection to its API wakes it.\n".to_owned();
    }
    if let Some(NodeOutage { unreachable, guarded, seconds_left }) =
        statuses.iter().find_map(|it| it.signals.node_outage)
    {
        let guard = match (guarded, seconds_left.div_ceil(60)) {
            (0, _) => "The outage guard is not keeping them ready.".to_owned(),
            (_, minutes) => {
                format!("The outage guard keeps {guarded} ready for up to {minutes} more minutes.")
            }
        };
        return format!(
            "\nNodes: {unreachable} unreachable. {guard}\nCheck the load balancer, DNS name and network \
             through which nodes reach the API.\n"
        );
    }
    let nodes = statuses.iter().find_map(|it| it.signals.nodes).map(|it| (it.ready, it.total));
    // Every agent connects to every server.
    let agents = statuses.iter().filter_map(|it| it.signals.agents).max();
    let counts = match (nodes, agents) {
        (None | Some((_, 0)), None) => return String::new(),
        (Some((ready, total)), None) => format!("Nodes: {ready} of {total} ready."),
        (None, Some(agents)) => format!("Konnectivity agents: {agents} connected."),
        (Some((ready, total)), Some(agents)) => {
            format!("Nodes: {ready} of {total} ready. Konnectivity agents: {agents} connected.")
        }
    };
    match (nodes, agents) {
        (Some((_, 0)), Some(0)) => {
            format!("\n{counts}\n{NO_AGENT} Add a node with `pilothouse join-command`.\n")
        }
        (_, Some(0)) => format!(
            "\n{counts}\n{NO_AGENT} Check the konnectivity-agent Pods in the hosted cluster's kube-system \
             namespace, and that the nodes can reach the address in their arguments.\n"
        ),
        _ => format!("\n{counts}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary_of(ready: usize, total: usize, agents: &[u32]) -> String {
        let row = |component, nodes, agents| InstanceStatus {
            signals: net_health::Signals { agents, nodes, ..Default::default() },
            ..InstanceStatus::new("pod", component, "Running", "")
        };
        let servers = agents.iter().map(|agents| row(Component::Konnectivity, None, Some(*agents)));
        let bootstrap = row(Component::ClusterBootstrap, Some(net_health::NodeCount { ready, total }), None);
        summary(&servers.chain([bootstrap]).collect::<Vec<_>>())
    }

    #[test]
    fn nodes_and_agents_are_counted() {
        assert_eq!(summary_of(2, 3, &[0, 2]), "\nNodes: 2 of 3 ready. Konnectivity agents: 2 connected.\n");
        assert_eq!(summary_of(1, 1, &[]), "\nNodes: 1 of 1 ready.\n");
        assert_eq!(summary_of(0, 0, &[]), "");
    }

    #[test]
    fn the_remedy_for_missing_agents_depends_on_the_nodes() {
        assert!(summary_of(0, 0, &[0]).contains("join-command"));
        assert!(summary_of(2, 2, &[0]).contains("konnectivity-agent Pods"));
    }
}
