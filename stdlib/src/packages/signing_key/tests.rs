//! Tests of keyrings, and keys that other tests use too.

use super::*;

/// A key that was created with gpg 2.2 on 2024-01-01 and expired on 2024-11-02. The key of
/// pkgs.k8s.io was also expired for some time.
pub(crate) const OVER: &str = include_str!("../keys/over.asc");
/// The same key, renewed until 2029-01-01.
pub(crate) const RENEWED: &str = include_str!("../keys/renewed.asc");
/// A different key that never expires.
pub(crate) const OTHER: &str = include_str!("../keys/other.asc");

fn read(text: &str) -> Keyring {
    Keyring::read(text.as_bytes()).unwrap()
}

#[test]
fn the_newest_self_signature_sets_the_expiry() {
    assert_eq!(read(OVER).ends(), Some(Duration::from_secs(1_730_548_800)));
    assert_eq!(read(RENEWED).ends(), Some(Duration::from_secs(1_861_963_200)));
    assert_eq!(read(OTHER).ends(), None);
}

#[test]
fn a_renewed_key_comes_before_the_old_one() {
    assert!(read(RENEWED).is_within(&read(OVER)));
    assert!(!read(OTHER).is_within(&read(OVER)));
    let both = read(RENEWED).over(read(&format!("{OVER}{OTHER}")));
    assert_eq!(both, read(&format!("{RENEWED}{OVER}{OTHER}")));
    assert_eq!(read(RENEWED).over(both.clone()), both);
    assert_eq!(both.ends(), None);
}

#[test]
fn reads_what_it_writes() {
    let keyring = read(&format!("{RENEWED}{OTHER}"));
    for path in ["/etc/apt/keyrings/kubernetes-apt-keyring.gpg", "/etc/apt/keyrings/k.asc"] {
        let bytes = keyring.for_file(path);
        assert_eq!(bytes.starts_with(b"-----BEGIN"), path.ends_with(".asc"));
        assert_eq!(Keyring::read(&bytes), Some(keyring.clone()));
    }
}

#[test]
fn ignores_the_headers_of_the_armor() {
    let headed = OVER.replacen("\n\n", "\nVersion: GnuPG v2.0.15 (GNU/Linux)\n\n", 1);
    assert_eq!(read(&headed), read(OVER));
}

#[test]
fn rejects_invalid_keyrings() {
    for bytes in [&b""[..], b"<html>404</html>", b"\xc6\xff\xff", b"\x99\x01\x0d\x04"] {
        assert_eq!(Keyring::read(bytes), None, "{bytes:?}");
    }
    let cut = dearmored(OVER).unwrap();
    for end in 1..cut.len() {
        Keyring::read(&cut[..end]);
    }
    let torn = OVER.replacen("mQENB", "????B", 1);
    assert_eq!(Keyring::read(torn.as_bytes()), None);
}
