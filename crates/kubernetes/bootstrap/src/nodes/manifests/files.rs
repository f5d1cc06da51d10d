//! Lists and reads the files of the manifests, in bounded memory.

use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use flate2::bufread::MultiGzDecoder;
use supervisor_runtime::config::HostPort;
use supervisor_runtime::config::nodes::{ManifestLocation, ManifestSource};

use super::document::{self, Definition, Origin};

/// Where the chart mounts the ConfigMaps and Secrets.
const MOUNTS: &str = "/manifests";
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The most text in one file. One file, one parsed document and all bodies must fit into the
/// chart's limit of 64 MiB.
const MAX_FILE_MIB: usize = 8;
const MAX_BODIES_MIB: usize = 16;
const MAX_DEFINITIONS: usize = 5000;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct File {
    origin: Origin,
    path: PathBuf,
    version: FileVersion,
}

/// What tells that a file has changed. The time is not enough, because reproducible builds give all
/// files the same one.
#[derive(Debug, Clone, PartialEq)]
struct FileVersion {
    modified: Option<SystemTime>,
    size: u64,
    inode: u64,
}

/// Why a source has no files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum SourceError {
    /// The cause is text, because listings are copied and compared to detect a change.
    #[error("cannot read the manifests in {location}: {cause}")]
    Unreadable { location: String, cause: String },
    #[error("{location} is missing or empty; create it, or remove it from `manifests`")]
    Empty { location: String },
}

/// For each source, its files or a problem.
pub(super) type Listing = Vec<Result<Vec<File>, SourceError>>;

/// What a [`Catalog`] is made from.
#[derive(Clone, PartialEq)]
pub(super) struct Inputs {
    pub(super) listing: Listing,
    /// The API's address for nodes, which replaces the placeholders.
    pub(super) address: Option<HostPort>,
}

/// The content of all files.
#[derive(Default)]
pub(super) struct Catalog {
    pub(super) definitions: Vec<Definition>,
    /// Why some definitions may be missing.
    pub(super) problems: Vec<String>,
    /// `None` makes the next round load the files again.
    pub(super) inputs: Option<Inputs>,
}

impl Catalog {
    /// Reads and parses all files, which blocks the thread.
    pub(super) fn load(inputs: &Inputs) -> Self {
        let Inputs { listing, address } = inputs;
        let mut catalog = Self {
            definitions: Vec::new(),
            problems: listing.iter().filter_map(|it| it.as_ref().err().map(ToString::to_string)).collect(),
            inputs: Some(inputs.clone()),
        };

        let readable_sources = listing.iter().flatten();
        for file in readable_sources.flatten() {
            if let Err(error) = catalog.add(file, address.as_ref()) {
                catalog.problems.push(format!("manifest {}: {error}", file.origin.file));
                // An error of the operating system may not recur, so the next round must try again.
                if error.raw_os_error().is_some() {
                    catalog.inputs = None;
                }
            }
        }
        catalog
    }

    /// Adds the definitions of a file. An invalid document only adds a problem. Fails if the file
    /// is unreadable or exceeds a limit.
    fn add(&mut self, File { origin, path, .. }: &File, address: Option<&HostPort>) -> io::Result<()> {
        let size = |list: &[Definition]| list.iter().map(|it| it.body.len()).sum::<usize>();
        let mut bytes = size(&self.definitions);
        let text = decode(std::fs::File::open(path)?)?;

        for (line, document_text) in document::split(&text) {
            let parsed = document::with_address(document_text, address)
                .and_then(|it| document::parse(&it, origin, line));
            let found = match parsed {
                Ok(found) => found,
                Err(why) => {
                    self.problems.push(format!("manifest {}, line {line}: {why}", origin.file));
                    Vec::new()
                }
            };

            bytes += size(&found);
            let count = self.definitions.len() + self.problems.len() + found.len();
            if bytes > MAX_BODIES_MIB << 20 || count > MAX_DEFINITIONS {
                return Err(io::Error::other(format!(
                    "at line {line}, all manifests together exceed {MAX_BODIES_MIB} MiB or \
                     {MAX_DEFINITIONS} objects; remove some"
                )));
            }
            self.definitions.extend(found);
        }
        Ok(())
    }
}

/// Lists the files of each source in the order of their names, without opening them.
pub(super) fn list(sources: &[ManifestSource]) -> Listing {
    sources.iter().map(files).collect()
}

fn files(source: &ManifestSource) -> Result<Vec<File>, SourceError> {
    let mounted =
        |kind: &str, name| (format!("{kind} {name}"), Path::new(MOUNTS).join(kind.to_lowercase()).join(name));
    let (location, directory) = match &source.location {
        ManifestLocation::ConfigMap(name) => mounted("ConfigMap", name),
        ManifestLocation::Secret(name) => mounted("Secret", name),
        ManifestLocation::Directory(path) => (format!("directory {}", path.display()), path.clone()),
    };

    // A file that was left out after an error would count as removed, and its objects would be deleted.
    let listed = directory.read_dir().and_then(|entries| {
        entries.filter_map(|entry| entry.and_then(|it| file(&it, source, &location)).transpose()).collect()
    });
    let mut files: Vec<File> = listed
        .map_err(|error| SourceError::Unreadable { location: location.clone(), cause: error.to_string() })?;
    if files.is_empty() {
        return Err(SourceError::Empty { location });
    }

    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(files)
}

/// Returns `None` for an entry that is no manifest. `location` names the source in messages.
fn file(entry: &std::fs::DirEntry, source: &ManifestSource, location: &str) -> io::Result<Option<File>> {
    // The kubelet keeps its own files under hidden names.
    let name = entry.file_name().to_string_lossy().into_owned();
    if name.starts_with('.') {
        return Ok(None);
    }

    let path = entry.path();
    let metadata = match path.metadata() {
        Ok(metadata) if metadata.is_file() => metadata,
        // The kubelet removes the link to a deleted key only after the file.
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => return Ok(None),
    };

    let origin = Origin {
        file: format!("{name} in {location}"),
        is_secret: matches!(source.location, ManifestLocation::Secret(_)),
        namespace: source.namespace.clone(),
    };
    let version =
        FileVersion { modified: metadata.modified().ok(), size: metadata.len(), inode: metadata.ino() };
    Ok(Some(File { origin, path, version }))
}

/// Returns the text of a file, which may be compressed. `kubectl` also accepts UTF-16.
fn decode(file: impl Read) -> io::Result<String> {
    let mut file = BufReader::new(file);
    let mut content = Vec::new();
    let is_compressed = file.fill_buf()?.starts_with(&GZIP_MAGIC);
    let reader: &mut dyn Read = if is_compressed { &mut MultiGzDecoder::new(file) } else { &mut file };
    reader.take((MAX_FILE_MIB << 20) as u64).read_to_end(&mut content).map_err(|error| {
        if error.raw_os_error().is_some() {
            return error;
        }
        io::Error::other(format!("the gzip data is damaged ({error}); compress the file again"))
    })?;

    // Any byte that is left is beyond the limit.
    if reader.read(&mut [0])? > 0 {
        return Err(io::Error::other(format!("the file has more than {MAX_FILE_MIB} MiB of text; split it")));
    }

    base_fs::text(&content).map_err(|_| {
        io::Error::other("the file is not text; provide YAML or JSON, plain or with gzip, and without tar")
    })
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::GzEncoder;

    use super::*;

    #[test]
    fn decompression_stops_at_the_limit() {
        let endless = GzEncoder::new(io::repeat(b'#'), Compression::fast());
        assert!(decode(endless).unwrap_err().to_string().contains("split it"));
    }

    #[test]
    fn a_truncated_archive_is_not_taken_for_a_shorter_file() {
        let archive = || GzEncoder::new(&b"\xff\xfea\0"[..], Compression::none());
        assert_eq!(decode(archive()).unwrap(), "a");
        assert!(decode(archive().take(19)).unwrap_err().to_string().contains("compress the file again"));
    }
}
