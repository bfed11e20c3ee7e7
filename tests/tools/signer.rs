//! A signing key from the real gpg that has expired, and was then renewed, as that of pkgs.k8s.io.

use std::process::Command;

use crate::support::tool;

pub(super) const NAME: &str = "isv:kubernetes OBS Project";

pub(super) struct Signer {
    pub(super) home: tempfile::TempDir,
    /// The public key before its renewal.
    pub(super) expired: String,
    pub(super) renewed: String,
}

impl Signer {
    /// Makes the key. Returns `None` if gpg is missing.
    pub(super) fn new() -> Option<Signer> {
        if !tool::has(&["gpg", "gpg-agent"]) {
            return None;
        }
        let mut signer =
            Signer { home: tempfile::tempdir().unwrap(), expired: String::new(), renewed: String::new() };
        signer.gpg(&[
            "--faked-system-time=20200101T000000!",
            "--quick-generate-key",
            NAME,
            "rsa2048",
            "sign",
            "30d",
        ]);
        signer.expired = signer.gpg(&["--armor", "--export"]);
        let list = signer.gpg(&["--with-colons", "--list-keys"]);
        let fingerprint = list.lines().find_map(|line| line.strip_prefix("fpr")).unwrap().trim_matches(':');
        signer.gpg(&["--faked-system-time=20200115T000000!", "--quick-set-expire", fingerprint, "never"]);
        signer.renewed = signer.gpg(&["--armor", "--export"]);
        Some(signer)
    }

    pub(super) fn gpg(&self, args: &[&str]) -> String {
        let mut gpg = Command::new("gpg");
        gpg.env("GNUPGHOME", self.home.path()).args(["--batch", "--passphrase", ""]).args(args);
        let output = gpg.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for Signer {
    fn drop(&mut self) {
        let _ =
            Command::new("gpgconf").env("GNUPGHOME", self.home.path()).args(["--kill", "gpg-agent"]).output();
    }
}
