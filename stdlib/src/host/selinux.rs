//! Gives new files their labels for SELinux. With a wrong label, systemd cannot start a program, and a service cannot read a file.

use runtime::port::Command;

use super::{FOLDER, Host};
use crate::verb::Result;

/// This file exists while SELinux is enforcing or permissive (selinux(8), selinuxfs).
const ENFORCE: &str = "/sys/fs/selinux/enforce";

impl Host {
    /// Runs `restorecon` with these arguments, if the host has SELinux.
    pub(crate) async fn relabel(&self, args: &[&str]) -> Result<()> {
        if self.is_local() || self.read(ENFORCE).await?.is_none() {
            return Ok(());
        }
        self.change(&[&["restorecon"][..], args].concat()).await
    }

    /// Lets a restored file keep its label, such as one from `chcon`, unless its backup was relabeled along with kup's directory.
    pub(crate) async fn relabel_restored(&self, path: &str) -> Result<()> {
        if self.is_local() || self.read(ENFORCE).await?.is_none() {
            return Ok(());
        }

        let labels = self.run(Command::read(["stat", "-c", "%C", path, FOLDER]).as_root()).await?.stdout;
        let types: Vec<&str> = labels.lines().filter_map(|label| label.split(':').nth(2)).collect();
        if matches!(types[..], [file, directory] if file != directory && file != "unlabeled_t") {
            return Ok(());
        }
        self.change(&["restorecon", path]).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    #[tokio::test]
    async fn a_restored_file_keeps_its_label_unless_its_backup_was_relabeled() {
        for (labels, is_reset) in
            [("u:r:cert_t:s0\nu:r:var_lib_t:s0\n", false), ("a:r:var_lib_t:s0\nu:r:var_lib_t:s0\n", true)]
        {
            let fixture = Fixture::default()
                .file(ENFORCE, "1")
                .says("stat -c %C /etc/a /var/lib/kup", labels)
                .says("restorecon /etc/a", "");
            Host::of(&fixture.step(&[])).unwrap().relabel_restored("/etc/a").await.unwrap();
            assert_eq!(fixture.sent().contains("restorecon"), is_reset);
        }
    }

    #[tokio::test]
    async fn labels_follow_selinux_and_not_the_package_manager() {
        let sent = async |fixture: Fixture| {
            let fixture = fixture.says("restorecon /etc/a", "");
            Host::of(&fixture.step(&[])).unwrap().relabel(&["/etc/a"]).await.unwrap();
            fixture.sent()
        };
        assert_eq!(sent(Fixture::default().file(ENFORCE, "0")).await, "restorecon /etc/a\n");
        assert_eq!(sent(Fixture::default()).await, "");
    }
}
