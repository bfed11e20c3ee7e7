//! Encrypts files with age while they are copied from a node. Encryption only needs public keys. The secret
//! key is only needed to decrypt a file, which the age command can also do. https://age-encryption.org/v1

use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex, PoisonError};

use age::x25519::Identity;
use engine::hash::Sha256;
use engine::problem::Failure;
use runtime::port::{EncryptingWriter, Encryption};

use crate::verb::Result;

/// The ending of encrypted files.
pub(crate) const ENDING: &str = ".age";

/// The first bytes of an encrypted file.
const MAGIC: &[u8] = b"age-encryption.org/";

#[expect(deprecated, reason = "`age-keygen` generates X25519 keys by default, so users have these")]
type Recipient = age::x25519::Recipient;

/// Encrypts files for a list of public keys. It stores the hash of the last file before encryption.
pub(crate) struct Recipients {
    keys: Vec<Recipient>,
    hash: Arc<Mutex<Option<String>>>,
}

impl Recipients {
    /// Returns the encryption for the public keys in the argument `encrypt_to`, or `None` if there are none.
    pub(crate) fn of(named: &[String]) -> Result<Option<Recipients>> {
        let keys = named.iter().map(|key| {
            key.trim().parse::<Recipient>().map_err(|why| {
                let (text, hint) = match key.trim().to_ascii_uppercase().starts_with("AGE-SECRET-KEY-") {
                    // The secret key is already part of the plan, so the user must replace it.
                    true => ("`encrypt_to` contains a private key".to_string(), "this key is now exposed, so generate a new one; `age-keygen -y` prints the public key for a private key"),
                    false => (format!("`{key}` is not an age public key: {why}"), "`age-keygen` generates a key pair and prints the public key, age1..."),
                };
                Failure::last(text).with_hint(hint).for_certain()
            })
        });
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        Ok((!keys.is_empty()).then(|| Recipients { keys, hash: Arc::default() }))
    }

    /// Returns the SHA-256 hash of the last file before encryption.
    pub(crate) fn hash(&self) -> Option<String> {
        self.hash.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Encryption for Recipients {
    fn writer<'a>(&self, out: Box<dyn Write + Send + 'a>) -> io::Result<Box<dyn EncryptingWriter + 'a>> {
        let keys = self.keys.iter().map(|key| key as &dyn age::Recipient);
        let encryptor = age::Encryptor::with_recipients(keys).map_err(io::Error::other)?;
        let writer = encryptor.wrap_output(out)?;
        Ok(Box::new(EncryptedFile { writer, digest: Sha256::default(), hash: self.hash.clone() }))
    }
}

/// A file that is being encrypted.
struct EncryptedFile<W: Write> {
    writer: age::stream::StreamWriter<W>,
    digest: Sha256,
    hash: Arc<Mutex<Option<String>>>,
}

impl<W: Write> Write for EncryptedFile<W> {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        let written = self.writer.write(piece)?;
        self.digest.update(&piece[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

impl<W: Write + Send> EncryptingWriter for EncryptedFile<W> {
    fn finish(self: Box<Self>) -> io::Result<()> {
        let EncryptedFile { writer, digest, hash } = *self;
        writer.finish()?.flush()?;
        *hash.lock().unwrap_or_else(PoisonError::into_inner) = Some(digest.hex());
        Ok(())
    }
}

/// Returns whether a file is encrypted with age.
pub(crate) fn is_encrypted(content: &[u8]) -> bool {
    content.starts_with(MAGIC)
}

/// Decrypts a file. `keys` has one or more secret keys, one per line, as `age-keygen` writes them.
pub(crate) fn decrypt(content: &[u8], keys: &str) -> Result<Vec<u8>, String> {
    let lines = keys.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    // The error must not contain any part of the key.
    let keys = lines.map(|line| line.parse::<Identity>().map_err(|_| "not an age private key"));
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    let decryptor = age::Decryptor::new(content).map_err(|error| error.to_string())?;
    let mut plain = Vec::new();
    let opened = decryptor.decrypt(keys.iter().map(|key| key as &dyn age::Identity));
    opened.map_err(|error| error.to_string())?.read_to_end(&mut plain).map_err(|error| error.to_string())?;
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;
    use runtime::port::encrypt;

    use super::*;
    use crate::host::hash;

    fn seal(keys: &[String]) -> Result<Option<Recipients>> {
        Recipients::of(keys)
    }

    #[tokio::test]
    async fn each_recipient_can_decrypt() {
        #[expect(deprecated, reason = "users have X25519 keys")]
        let [first, second, other] = [Identity::generate(), Identity::generate(), Identity::generate()];
        let to = [first.to_public().to_string(), second.to_public().to_string()];
        let seal = seal(&to).unwrap().unwrap();
        let plain = b"every Secret of the cluster".repeat(10_000);
        let content = encrypt(&seal, &plain).unwrap();
        assert_eq!(seal.hash(), Some(hash::of(&plain)));
        assert!(is_encrypted(&content) && !is_encrypted(&plain));
        assert!(!content.windows(12).any(|bytes| bytes == b"every Secret"));
        for key in [&first, &second] {
            // A key file with comments, as `age-keygen` writes it.
            let file = format!("# created: today\n# public key: x\n{}\n", key.to_string().expose_secret());
            assert_eq!(decrypt(&content, &file).unwrap(), plain);
        }
        assert!(decrypt(&content, other.to_string().expose_secret()).is_err());
        assert!(decrypt(&content[..content.len() - 1], first.to_string().expose_secret()).is_err());
        assert_eq!(decrypt(&content, "hunter2").unwrap_err(), "not an age private key");
    }

    #[tokio::test]
    async fn an_empty_list_does_not_encrypt_and_a_secret_key_is_refused() {
        assert!(seal(&[]).unwrap().is_none());
        let wrong = seal(&["age1nope".to_string()]).err().unwrap();
        assert!(wrong.message.starts_with("`age1nope` is not an age public key"), "{}", wrong.message);
        assert!(wrong.certain, "a plan is blocked");
        #[expect(deprecated, reason = "users have X25519 keys")]
        let secret = Identity::generate().to_string().expose_secret().to_string();
        assert_eq!(seal(&[secret]).err().unwrap().message, "`encrypt_to` contains a private key");
    }
}
