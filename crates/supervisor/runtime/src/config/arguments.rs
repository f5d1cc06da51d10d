//! The flags with which every binary receives its configuration.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use crate::config::document::Document;
use crate::config::error::{ConfigError, ensure};
use crate::config::set::{parse_set, parse_set_json};

/// Largest values file, in bytes. Helm stores values in a Secret, which has the same limit.
const MAX_FILE_SIZE: u64 = 1024 * 1024;

/// Helm's flags for values.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Configuration (keys: values.md and configuration.md in docs/reference)")]
pub struct ValueArguments {
    /// Read settings from a YAML file in the format of the chart's values (repeatable)
    #[arg(short = 'f', long, value_name = "FILE")]
    pub values: Vec<PathBuf>,
    /// Set a key to a JSON value. Overrides --values (repeatable)
    #[arg(long, value_name = "KEY=JSON")]
    pub set_json: Vec<String>,
    /// Set a key, such as etcd.quota=4Gi or 'network.podSubnets={10.0.0.0/16}'. Overrides --values and
    /// --set-json (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
}

impl ValueArguments {
    /// Reads the files and merges all values in Helm's order.
    pub fn document(&self) -> Result<Document, ConfigError> {
        let defaults = Document::defaults()?;
        let files = self.values.iter().map(|path| read(path, &defaults));
        let json = self.set_json.iter().map(|text| parse_set_json(text));
        let set = self.set.iter().map(|text| parse_set(text, &defaults));

        let mut document = Document::default();
        for later in files.chain(json).chain(set) {
            document.add(later?, &defaults)?;
        }
        Ok(document)
    }
}

/// The settings in the arguments of a container that the Pilothouse chart has rendered.
#[derive(Debug)]
pub struct ContainerArguments {
    /// The values from `--set-json`.
    pub values: Document,
    /// The flags of the upstream binary.
    pub child: Vec<String>,
}

impl ContainerArguments {
    /// Parses `run --set-json=... -- BINARY FLAGS...`. Returns `None` for a container that the chart has
    /// not rendered, including one that gets its values in another way.
    pub fn parse(arguments: &[String]) -> Option<Self> {
        let mut words = arguments.iter();
        let mut values = Document::default();
        for word in words.by_ref().take_while(|word| *word != "--") {
            match word.strip_prefix("--set-json=") {
                Some(assignment) => values.merge(parse_set_json(assignment).ok()?),
                // The `instance` keys refer to variables of the Pod, such as `$(POD_UID)`, and are
                // skipped.
                None if word == "run" || word.starts_with("--set=instance.") => {}
                None => return None,
            }
        }
        if values.0.is_empty() {
            return None;
        }

        // The first word is the path of the upstream binary.
        Some(Self { values, child: words.skip(1).cloned().collect() })
    }
}

/// Reads and parses a values file, which can also be a pipe. As in Helm, `-` is the standard input.
fn read(path: &Path, defaults: &Document) -> Result<Document, ConfigError> {
    let name = path.display().to_string();
    let mut content = Vec::new();
    let size = File::open(if path == Path::new("-") { Path::new("/dev/stdin") } else { path })
        .and_then(|file| file.take(MAX_FILE_SIZE + 1).read_to_end(&mut content))
        .map_err(|error| ConfigError::new(&name, format!("cannot read the values file: {error}")))?;
    ensure(size as u64 <= MAX_FILE_SIZE, &name, "a values file can have at most 1 MiB")?;

    let document = Document::from_file(&content, &name)?;
    // A heading whose keys are all commented out is null, and would erase what `pilothouse up` has saved.
    match document.reset_sections(defaults).first() {
        Some(key) => Err(ConfigError::new(
            key,
            format!("this section of {name} is empty; remove it, or reset it with --set {key}=null"),
        )),
        None => Ok(document),
    }
}
