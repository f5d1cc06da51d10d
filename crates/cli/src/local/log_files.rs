//! Rotates, prints and follows the log files of the instances and of `pilothouse` itself.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use base_telemetry::Logging;

use crate::local::paths::{SELF, StatePaths};
use crate::local::plan::Plan;

/// A log is rotated when it exceeds this size. One older log is kept.
const MAX_BYTES: u64 = 10 * 1024 * 1024;
/// The interval between size checks.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which `logs --follow` checks for new lines.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);

/// Sends the log of this process to its file in the state directory. The terminal shows progress.
pub(crate) fn log_to_state_directory(arguments: &Logging, paths: &StatePaths) -> Result<()> {
    let path = paths.log(SELF);
    let opened = OpenOptions::new().create(true).append(true).mode(0o600).open(&path);
    let file = opened.with_context(|| format!("cannot write the log {}", path.display()))?;
    Ok(arguments.install_to(file)?)
}

/// Rotates large logs until the future is dropped.
pub(crate) async fn rotate_periodically(plan: &Plan, paths: &StatePaths) {
    loop {
        for name in plan.instances.iter().map(|instance| instance.name.as_str()).chain([SELF]) {
            if let Err(error) = rotate_if_large(&paths.log(name), &paths.rotated_log(name), MAX_BYTES) {
                tracing::warn!(instance = name, %error, "cannot rotate the log");
            }
        }
        base_wait::next_tick(POLL_INTERVAL).await;
    }
}

/// Rotates by copying and truncating, because supervisors and their children keep the file open.
///
/// Lines written between the copy and the truncation are lost. If the disk is too full for the copy,
/// the whole log is discarded, because etcd needs the space more.
fn rotate_if_large(log: &Path, rotated: &Path, max_bytes: u64) -> io::Result<()> {
    let bytes = match fs::metadata(log) {
        Ok(metadata) => metadata.len(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    if bytes <= max_bytes {
        return Ok(());
    }

    let disk_full = match fs::copy(log, rotated) {
        Ok(_) => None,
        Err(error) if is_disk_full(&error) => {
            // A partial copy would still use the space.
            let _gone = fs::remove_file(rotated);
            Some(error)
        }
        Err(error) => return Err(error),
    };
    OpenOptions::new().write(true).open(log)?.set_len(0)?;

    // The disk has space for this message only after the truncation.
    if let Some(error) = disk_full {
        tracing::warn!(
            log = %log.display(),
            bytes,
            %error,
            "discarded the log because the disk is too full to rotate it"
        );
    }
    Ok(())
}

fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The arguments of `pilothouse logs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogRequest {
    /// A component, an instance, or `pilothouse`.
    pub(crate) target: String,
    /// Whether to keep printing new lines.
    pub(crate) follow: bool,
    /// The number of existing lines to print from each log. `None` prints all.
    pub(crate) tail: Option<usize>,
}

/// Prints logs. With several instances, each line has a prefix. Returns when `output` is closed.
pub(crate) async fn print_logs(
    plan: &Plan,
    paths: &StatePaths,
    request: &LogRequest,
    output: &mut dyn Write,
) -> Result<()> {
    let names = select_logs(plan, &request.target)?;
    let several = names.len() > 1;

    let mut logs = Vec::new();
    for name in names {
        let prefix = if several { format!("[{name}] ") } else { String::new() };
        let mut older = Log { path: paths.rotated_log(name), prefix: prefix.clone(), offset: 0 };
        let mut log = Log { path: paths.log(name), prefix, offset: 0 };
        if let Some(lines) = request.tail {
            // The rotated log supplies the lines that the current one lacks.
            let missing = log.skip_to_last(lines)?;
            older.skip_to_last(missing)?;
        }

        let is_open = older.print_new(output).await? && log.print_new(output).await?;
        if !is_open {
            return Ok(());
        }
        logs.push(log);
    }

    while request.follow && output.flush().is_ok() {
        tokio::time::sleep(FOLLOW_INTERVAL).await;
        for log in &mut logs {
            if !log.print_new(output).await? {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Returns the names of the instances whose logs `target` selects. There is at least one.
fn select_logs<'a>(plan: &'a Plan, target: &str) -> Result<Vec<&'a str>> {
    let mut names: Vec<&str> = plan.select(target).into_iter().map(|it| it.name.as_str()).collect();
    if target == SELF {
        names.push(SELF);
    }
    if !names.is_empty() {
        return Ok(names);
    }

    let mut known: Vec<String> = plan.instances.iter().map(|it| it.component.name().to_owned()).collect();
    known.dedup();
    known.push(SELF.to_owned());
    Err(unknown_log_target(target, &known))
}

pub(crate) fn unknown_log_target(target: &str, known: &[String]) -> anyhow::Error {
    anyhow!("there is no {target} in this control plane; choose one of {}", known.join(", "))
}

/// Checks the result of printing a line. Returns false if the pipe is closed, as after `| head`.
pub(crate) fn output_is_open(written: io::Result<()>) -> Result<bool> {
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).context("cannot print the log"),
    }
}

/// Returns the last lines after byte offset `from`, or an empty string if the file is unreadable.
pub(crate) fn tail(path: &Path, from: u64, lines: usize) -> String {
    let mut text = Vec::new();
    let read = File::open(path).and_then(|mut file| {
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(from.max(length.saturating_sub(TAIL_BYTES))))?;
        file.take(TAIL_BYTES).read_to_end(&mut text)
    });
    if read.is_err() {
        return String::new();
    }

    let text = String::from_utf8_lossy(&text);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].join("\n")
}

/// The most that [`tail`] reads.
const TAIL_BYTES: u64 = 64 * 1024;

/// A log file that is being printed.
struct Log {
    path: PathBuf,
    /// Printed before each line.
    prefix: String,
    /// The position, in bytes, of the next line to print.
    offset: u64,
}

impl Log {
    /// Prints the complete lines after the offset. Returns false if the output is closed.
    async fn print_new(&mut self, output: &mut dyn Write) -> Result<bool> {
        let Some(mut reader) = self.open()? else { return Ok(true) };
        let mut line = Vec::new();
        loop {
            line.clear();
            let length = reader.read_until(b'\n', &mut line).map_err(|source| self.unreadable(source))?;
            if !line.ends_with(b"\n") {
                return Ok(true);
            }

            self.offset += length as u64;
            let written = output.write_all(self.prefix.as_bytes()).and_then(|()| output.write_all(&line));
            if !output_is_open(written)? {
                return Ok(false);
            }
            // Yield so that an interrupt is handled while a long log is printed.
            tokio::task::yield_now().await;
        }
    }

    /// Skips to the last `lines` complete lines. Returns how many of them the log lacks.
    fn skip_to_last(&mut self, lines: usize) -> Result<usize> {
        let Some(mut reader) = self.open()? else { return Ok(lines) };

        let mut starts = vec![0_u64];
        let mut next = 0;
        let mut line = Vec::new();
        loop {
            line.clear();
            let length = reader.read_until(b'\n', &mut line).map_err(|source| self.unreadable(source))?;
            if !line.ends_with(b"\n") {
                break;
            }
            next += length as u64;
            starts.push(next);
        }

        // The last entry is the start of the next line, which can be incomplete.
        let complete_lines = starts.len() - 1;
        self.offset = starts[complete_lines.saturating_sub(lines)];
        Ok(lines.saturating_sub(complete_lines))
    }

    /// Opens the log at the offset, or at the start after a rotation. Returns `None` if it is
    /// missing.
    fn open(&mut self) -> Result<Option<BufReader<File>>> {
        let mut file = match File::open(&self.path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(self.unreadable(source)),
        };

        let length = file.metadata().map_err(|source| self.unreadable(source))?.len();
        // A rotation truncates the file.
        if length < self.offset {
            self.offset = 0;
        }
        file.seek(SeekFrom::Start(self.offset)).map_err(|source| self.unreadable(source))?;
        Ok(Some(BufReader::new(file)))
    }

    fn unreadable(&self, source: io::Error) -> anyhow::Error {
        anyhow!(source).context(format!("cannot read {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests;
