//! The commands and flags for joining nodes.

use anyhow::{Result, anyhow, ensure};
use cli_access::Administrator;
use cli_join::JoinCommand;
use cli_local::OrNone;
use kubernetes_bootstrap::NodeSettings;

use crate::args::JoinArguments;
use crate::{LOCAL_TIMEOUT, local_kubeconfig, print_error, print_line};

/// Runs `pilothouse join-command`.
pub(crate) async fn run(JoinArguments { ttl, selection, hosted }: &JoinArguments) -> Result<u8> {
    let administrator = if let Some(access) = hosted.access() {
        Administrator::of_release(&access).await?
    } else {
        let paths = selection.paths()?;
        ensure!(
            cli_local::read_manifest(&paths, &selection.name)?.settings.advertise_address.is_some(),
            "nodes cannot reach a control plane on 127.0.0.1; run `{}`, then `{} --advertise-address IP`",
            paths.command("down"),
            paths.command("up"),
        );
        Administrator::direct(&local_kubeconfig(selection)?, LOCAL_TIMEOUT)?
    };
    let command = JoinCommand::create(administrator.client(), *ttl).await?;
    if command.is_internal() {
        print_error(format_args!(
            "{} is reachable only inside the management cluster; for other nodes, set \
             apiServer.service.type and apiServer.externalAddresses",
            command.address
        ));
    }
    print_line(&command.to_string())
}

/// Reads `up --node-settings` and returns it as JSON. cluster-bootstrap would exit at every start
/// with invalid settings, so they are validated here.
pub(crate) fn node_settings(given: &str) -> Result<OrNone<String>> {
    let text = match given {
        "none" => return Ok(OrNone(None)),
        inline if inline.starts_with('{') => inline.to_owned(),
        path => std::fs::read_to_string(path).map_err(|error| anyhow!("cannot read the file: {error}"))?,
    };
    let json = serde_saphyr::from_str::<serde_json::Value>(&text)?.to_string();
    json.parse::<NodeSettings>()?;
    Ok(OrNone(Some(json)))
}
