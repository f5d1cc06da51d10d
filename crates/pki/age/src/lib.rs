//! Encryption of backups in the [age](https://age-encryption.org) format. No I/O.
//!
//! Both native key types are supported: X25519 (`age1…`) and post-quantum (`age1pq1…`).

// `age-keygen` creates X25519 keys by default, although the library deprecates them.
#![allow(deprecated)]

mod key_bundle;

use std::fmt;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use age::secrecy::ExposeSecret as _;
pub use age::stream::{StreamReader, StreamWriter};
pub use key_bundle::KeyBundle;

/// A key is invalid, or data cannot be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum AgeError {
    /// The text is not a public key. It is not quoted, because it may be a private key.
    #[error("not an age public key: expected age1... as printed by `age-keygen -y`")]
    InvalidRecipient,
    /// The text contains no private key, or a line that is not one.
    #[error("not an age identity: expected AGE-SECRET-KEY-... as written by `age-keygen`")]
    InvalidIdentity,
    /// A private key was given in place of a path.
    #[error("this is a private key: save it in a file, and give the path of that file")]
    KeyAsPath,
    /// The recipients are missing, or cannot be combined.
    #[error("give at least one age recipient, and do not mix post-quantum and X25519 recipients")]
    UnusableRecipients,
    /// The data was encrypted to other recipients.
    #[error("the data was not encrypted to this age identity")]
    WrongIdentity,
    /// The data is not a complete and unchanged age file.
    #[error("the encrypted data is truncated or altered: {0}")]
    Corrupt(String),
    /// The underlying reader or writer failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A public key. `Display` and `FromStr` use the format of `age-keygen -y`.
#[derive(Clone)]
pub struct Recipient {
    text: String,
    key: Arc<dyn age::Recipient + Send + Sync>,
}

impl Recipient {
    fn new(key: impl age::Recipient + fmt::Display + Send + Sync + 'static) -> Self {
        Self { text: key.to_string(), key: Arc::new(key) }
    }
}

impl FromStr for Recipient {
    type Err = AgeError;

    fn from_str(text: &str) -> Result<Self, AgeError> {
        let post_quantum = text.parse::<age::pq::Recipient>().map(Self::new);
        post_quantum
            .or_else(|_| text.parse::<age::x25519::Recipient>().map(Self::new))
            .map_err(|_| AgeError::InvalidRecipient)
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl PartialEq for Recipient {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Recipient {}

/// One or more private keys. `FromStr` takes the content of a file written by `age-keygen`.
#[derive(Clone)]
pub struct Identity {
    keys: Vec<Arc<dyn age::Identity + Send + Sync>>,
    recipient: Recipient,
}

impl Identity {
    /// Generates a post-quantum private key, and returns it as one line of text.
    pub fn generate_text() -> String {
        age::pq::Identity::generate().to_string().expose_secret().to_owned()
    }

    /// The public key of the first private key.
    pub fn recipient(&self) -> &Recipient {
        &self.recipient
    }

    /// Decrypts a whole file.
    pub fn decrypt(&self, ciphertext: &[u8]) -> Result<Vec<u8>, AgeError> {
        let mut plaintext = Vec::new();
        let mut reader = self.decrypting(ciphertext)?;
        reader.read_to_end(&mut plaintext).map_err(|error| AgeError::Corrupt(error.to_string()))?;
        Ok(plaintext)
    }

    /// Reads the header from `input`. The returned reader fails on truncated or altered data.
    pub fn decrypting<R: io::BufRead>(&self, input: R) -> Result<StreamReader<R>, AgeError> {
        let keys = self.keys.iter().map(|key| key.as_ref() as &dyn age::Identity);
        age::Decryptor::new_buffered(input).and_then(|file| file.decrypt(keys)).map_err(|error| match error {
            age::DecryptError::NoMatchingKeys => AgeError::WrongIdentity,
            other => AgeError::Corrupt(other.to_string()),
        })
    }
}

impl FromStr for Identity {
    type Err = AgeError;

    fn from_str(text: &str) -> Result<Self, AgeError> {
        let mut keys: Vec<Arc<dyn age::Identity + Send + Sync>> = Vec::new();
        let mut first = None;
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if let Ok(key) = line.parse::<age::pq::Identity>() {
                first.get_or_insert_with(|| Recipient::new(key.to_public()));
                keys.push(Arc::new(key));
            } else {
                let key = line.parse::<age::x25519::Identity>().map_err(|_| AgeError::InvalidIdentity)?;
                first.get_or_insert_with(|| Recipient::new(key.to_public()));
                keys.push(Arc::new(key));
            }
        }
        Ok(Self { keys, recipient: first.ok_or(AgeError::InvalidIdentity)? })
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Identity").finish_non_exhaustive()
    }
}

/// Parses the path of an identity file. It rejects the key itself, which the error about a missing
/// file would print.
pub fn identity_path(text: &str) -> Result<PathBuf, AgeError> {
    if text.contains("AGE-SECRET-KEY-") { Err(AgeError::KeyAsPath) } else { Ok(text.into()) }
}

/// Encrypts `plaintext` so that each of `recipients` can decrypt it.
pub fn encrypt(recipients: &[Recipient], plaintext: &[u8]) -> Result<Vec<u8>, AgeError> {
    let mut writer = encrypting(recipients, Vec::new())?;
    writer.write_all(plaintext)?;
    Ok(writer.finish()?)
}

/// Writes the header to `output`. The file is unreadable unless [`StreamWriter::finish`] is called.
pub fn encrypting<W: Write>(recipients: &[Recipient], output: W) -> Result<StreamWriter<W>, AgeError> {
    let keys = recipients.iter().map(|recipient| recipient.key.as_ref() as &dyn age::Recipient);
    let encryptor = age::Encryptor::with_recipients(keys).map_err(|_| AgeError::UnusableRecipients)?;
    Ok(encryptor.wrap_output(output)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn post_quantum() -> Identity {
        Identity::generate_text().parse().unwrap()
    }

    fn x25519() -> Identity {
        let key = age::x25519::Identity::generate().to_string();
        format!("# created: today\n\n{}\n", key.expose_secret()).parse().unwrap()
    }

    #[test]
    fn every_recipient_decrypts_and_nobody_else() {
        for generate in [post_quantum, x25519] {
            let identities = [generate(), generate()];
            let recipients = identities.each_ref().map(|key| key.recipient().to_string().parse().unwrap());
            let ciphertext = encrypt(&recipients, b"secret").unwrap();

            for identity in &identities {
                assert_eq!(identity.decrypt(&ciphertext).unwrap(), b"secret");
            }

            assert!(matches!(generate().decrypt(&ciphertext), Err(AgeError::WrongIdentity)));
            let truncated = identities[0].decrypt(&ciphertext[..ciphertext.len() - 1]);
            assert!(matches!(truncated, Err(AgeError::Corrupt(_))));
        }
    }

    #[test]
    fn invalid_keys_are_rejected_without_being_quoted() {
        let private = Identity::generate_text();
        assert!(!private.parse::<Recipient>().unwrap_err().to_string().contains(&private));
        assert!("# only a comment".parse::<Identity>().is_err());
        assert!(x25519().recipient().to_string().parse::<Identity>().is_err());
        let mixed = [post_quantum().recipient().clone(), x25519().recipient().clone()];
        assert!(matches!(encrypt(&mixed, b""), Err(AgeError::UnusableRecipients)));
    }
}
