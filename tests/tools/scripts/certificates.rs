//! The scripts of `certs renew`. The lab scenario `neglected` runs them with the real kubeadm.

use super::{script, shells};

#[test]
fn a_repeated_backup_keeps_the_old_certificates() {
    let keep = script("stdlib/src/kubeadm/upgrade/keep_certificates.sh");
    for shell in shells() {
        let backup = shell.path("k/old").display().to_string();
        shell.put("k/admin.conf", "old");
        shell.put("k/ssl/etcd/peer.crt", "old");
        shell.ask("ln -s ssl k/pki && ln -s gone k/ssl/dangling", &[]);
        assert_ne!(shell.run(&keep, &[&backup, "missing", "k"]).code, 0);
        assert!(!shell.path("k/old").exists());

        shell.ask(&keep, &[&backup, "k/pki", "k"]);
        shell.put("k/ssl/etcd/peer.crt", "new");
        shell.ask(&keep, &[&backup, "k/pki", "k"]);

        assert_eq!([shell.text("k/old/admin.conf"), shell.text("k/old/pki/etcd/peer.crt")], ["old", "old"]);
        assert_eq!(shell.mode("k/old"), 0o700);
    }
}

#[test]
fn a_kubelet_gets_a_certificate_that_it_can_rotate() {
    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nnew\n-----END CERTIFICATE-----\n";
    const EMBEDDED: &str = "server: s\n  client-certificate-data: old\n  client-key-data: old\n";
    const TOOLS: &str = r#"systemctl() { echo "$*"; }
        kubeadm() {
          [ "$1" = version ] || for f in certificate key; do echo " client-$f-data: $(base64 -w0 $f)"; done > "$8/kubelet.conf"
        }
    "#;
    let renew = TOOLS.to_string() + &script("stdlib/src/kubeadm/upgrade/renew_kubelet.sh");
    let read = script("stdlib/src/kubeadm/read_certificate.sh");
    for shell in shells() {
        let args = ["cp1", "kubelet.conf", "current.pem", "pki", ""];
        shell.put("kubelet.conf", EMBEDDED);
        assert_ne!(shell.run(&renew, &args).code, 0);
        assert_eq!([shell.text("kubelet.conf"), shell.ask(&read, &["current.pem"])], [EMBEDDED, ""]);

        shell.put("certificate", CERTIFICATE);
        shell.put("key", "PRIVATE KEY\n");
        assert_eq!(shell.ask(&renew, &args), "restart kubelet\n");

        let expected = "server: s\n  client-certificate: current.pem\n  client-key: current.pem\n";
        assert_eq!(shell.text("kubelet.conf"), expected);
        assert_eq!(shell.ask(&read, &["current.pem"]), CERTIFICATE);
        assert_eq!(shell.mode("current.pem"), 0o600);
    }
}
