//! The signing key of the package repositories. It has the fields that kup reads: the key and its expiry
//! date. It cannot sign anything.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use indoc::formatdoc;

use crate::cli::lines;
use crate::shape::PackageManager;
use crate::world::files::lossy;
use crate::world::{Node, NodeFileSystem};

/// The keyring file that apt uses.
pub(crate) const KEYRING: &str = "/etc/apt/keyrings/kubernetes-apt-keyring.gpg";

/// Where rpm keeps the key that it has imported, as text.
pub(crate) const IMPORTED: &str = "/var/lib/rpm/pubkeys/gpg-pubkey-9a296436-6307a177.key";

/// The name in the key.
pub(crate) const OWNER: &str = "isv:kubernetes OBS Project <isv:kubernetes@build.opensuse.org>";

/// The creation date of the key: 2022-08-25.
const CREATED: u32 = 1_661_385_600;

/// The expiry date of the current key: 2034-12-31.
const EXPIRES: u32 = 2_051_136_000;

/// The expiry date of the old key: 2024-11-02.
const EXPIRED: u32 = 1_730_505_600;

const EXPIRED_KEY_ERROR: &str = "The following signatures were invalid: EXPKEYSIG 234654DA9A296436 \
    isv:kubernetes OBS Project <isv:kubernetes@build.opensuse.org>";

const MISSING_KEY_ERROR: &str = "The following signatures couldn't be verified because the public key is \
    not available: NO_PUBKEY 234654DA9A296436";

/// Returns the current key of the repositories.
pub(crate) fn current_key() -> Vec<u8> {
    key(EXPIRES)
}

/// Returns the old key, which has expired.
pub(crate) fn expired_key() -> Vec<u8> {
    key(EXPIRED)
}

/// Returns the reason why apt rejects the signature of the repository, or `None` if apt accepts it.
pub(crate) fn signature_error(files: &NodeFileSystem) -> Option<&'static str> {
    let keyring = files.read(KEYRING).unwrap_or_default();
    let has = |key: &[u8]| keyring.windows(key.len()).any(|part| part == key);
    let error = if has(&expired_key()) { EXPIRED_KEY_ERROR } else { MISSING_KEY_ERROR };
    (!has(&current_key())).then_some(error)
}

/// Returns the content of `Release.key` in a repository.
pub(crate) fn release_key() -> String {
    armored(&current_key())
}

/// Lets the package manager of a node trust a key.
pub(crate) fn trust(node: &mut Node, key: &[u8]) {
    match node.packages.manager {
        PackageManager::Apt => node.files.write(KEYRING, key, 0o644),
        PackageManager::Dnf | PackageManager::Zypper => node.files.write(IMPORTED, armored(key), 0o644),
    }
}

/// Returns whether the key in the database of rpm has expired.
pub(crate) fn has_imported_expired_key(files: &NodeFileSystem) -> bool {
    files.text(IMPORTED) == Some(armored(&expired_key()))
}

fn armored(key: &[u8]) -> String {
    let key = lines(STANDARD.encode(key).as_bytes().chunks(64).map(lossy));
    formatdoc! {"
        -----BEGIN PGP PUBLIC KEY BLOCK-----
        Version: GnuPG v2.0.15 (GNU/Linux)

        {key}-----END PGP PUBLIC KEY BLOCK-----
    "}
}

/// Creates an RSA key with its self-signature (RFC 4880, 5.5.2 and 5.2.3).
fn key(expires: u32) -> Vec<u8> {
    let mut public = vec![4];
    public.extend(CREATED.to_be_bytes());
    public.extend([1, 0x08, 0x00]);
    public.extend((0..=255_u8).map(|byte| byte | 0x80));
    public.extend([0, 17, 1, 0, 1]);
    let name = OWNER.as_bytes();
    let mut subpackets = vec![5, 2];
    subpackets.extend(CREATED.to_be_bytes());
    subpackets.extend([2, 27, 3, 5, 9]);
    subpackets.extend((expires - CREATED).to_be_bytes());
    let mut signature = vec![4, 0x13, 1, 8, 0, u8::try_from(subpackets.len()).unwrap_or_default()];
    signature.extend(subpackets);
    signature.extend([0, 0, 0x5a, 0x5a, 0, 8, 0xa5]);
    [packet(6, &public), packet(13, name), packet(2, &signature)].concat()
}

fn packet(tag: u8, body: &[u8]) -> Vec<u8> {
    let length = u16::try_from(body.len()).unwrap_or(u16::MAX).to_be_bytes();
    [&[0x80 | (tag << 2) | 1, length[0], length[1]], body].concat()
}
