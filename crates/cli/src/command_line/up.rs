//! Runs `pilothouse up` in the foreground or in the background.

use anyhow::{Context as _, Result};
use base_process::Signals;

use super::args::UpArguments;
use super::exit_code::SUCCESS;
use super::interrupt::interruptible;
use crate::local::{self, Daemon, Display};

/// Runs the control plane in this process until a signal arrives. The background process of
/// `--detach` does this too, without progress output.
pub(super) async fn up(arguments: UpArguments, signals: &Signals) -> Result<u8> {
    let mut display = if arguments.background.is_some() { Display::quiet() } else { Display::on_stdout() };
    let prepared = tokio::select! {
        prepared = local::prepare(arguments.into_request()?, &mut display) => prepared?,
        // No process has started yet, so there is nothing to stop.
        _ = signals.stop_requested() => return Ok(SUCCESS),
    };
    local::up(prepared, signals, &mut display).await?;
    Ok(SUCCESS)
}

/// Validates the request, downloads the binaries, and starts the background process. Returns when
/// the control plane is ready.
pub(super) async fn up_detached(arguments: UpArguments, signals: &Signals) -> Result<u8> {
    let timeout = arguments.timeout;
    let request = arguments.into_request()?;

    let validate = async { local::validate_and_download(&request).await.map(|()| SUCCESS) };
    let code = interruptible(signals, validate, None).await?;
    if code != SUCCESS {
        // A signal has interrupted the validation or the download.
        return Ok(code);
    }

    let daemon = Daemon {
        program: std::env::current_exe().context("cannot locate the pilothouse binary")?,
        arguments: std::env::args_os().skip(1).collect(),
        values: request.values,
        name: request.name,
        paths: request.paths,
        timeout,
    };

    let start = async {
        local::start_in_background(&daemon, &mut Display::on_stdout()).await?;
        Ok(SUCCESS)
    };
    let down = daemon.paths.command("down");
    let hint = format!("the control plane keeps running in the background; stop it with `{down}`");
    interruptible(signals, start, Some(hint)).await
}
