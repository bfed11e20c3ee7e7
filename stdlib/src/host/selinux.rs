//! Gives new files their labels for SELinux. With a wrong label, systemd cannot start a program, and a service cannot read a file.

use super::Host;
use crate::basics::*;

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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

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
