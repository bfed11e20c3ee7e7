//! The masker hides the credentials that administrators print, and nothing that only resembles them.

use runtime::credentials::{has_mask, mask, mask_stdout};
use serde_json::json;

const HEX: &str = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";

/// Outputs with their credentials between `«` and `»`.
const PRINTED: &[&str] = &[
    "  password = \"«it's \\\"x»\"\n  auth = '«dTpw»'\n  identitytoken = \"\"\n  username = \"pull\"",
    "abcdef.«0123456789abcdef»   23h   authentication,signing",
    "kubeadm join a:6443 --token «abcdef.0123456789abcdef» --discovery-token-ca-cert-hash sha256:HEX",
    "[upload-certs] Using certificate key:\n«HEX»",
    "certificateKey: «HEX»",
    "users:\n- user:\n    token: «plain»\n    client-key-data: «LS0tLS1C»",
    "{\n  \"client-key-data\": \"«LS0tLS1C»\",\n  \"a\": 1\n}",
    r#"{"auths":{"hub.example":{"auth":"«dXNlcjpwdw==»"}},"args":["--token","«abc»"]}"#,
    "keys:\n  - name: key1\n    secret: «/2VjcmV0/GlzIHNlY3VyZQ==»",
    "machine a.example login ops password «plain»\npassword «plain»",
    "[repo]\npassword=«two words»\nproxy_password=«a;b&c»\nenabled=1",
    "authentication { auth_pass «1111» }\n  stats auth admin:«plain»",
    "/etc/app.yaml:  password: «$ecret1» # old",
    "Admin password: «plain»\nYour password is «hunter22»",
    "export AWS_SECRET_ACCESS_KEY=«a/b+c»\naws_secret_access_key = «a/b+c»",
    "Environment=\"HTTPS_PROXY=http://«a:b»@proxy\" \"DB_PASS=«plain»\"",
    "eyJ«hbGciOiJSUzI1NiJ9.eyJhIjoxfQ.c2ln-_» ghp_«0123456789abcdefABCD»",
    "K10HEX::server:«0123456789abcdef»",
    "root:$6$«salt$0123456789abcdef»:19000:0",
    "-----BEGIN EC PRIVATE KEY-----\n«MHcC+AQEE/»\n«AwEH==»\n-----END EC PRIVATE KEY-----\ndone",
    "-----BEGIN PRIVATE KEY-----« MHcC AwEH »-----END PRIVATE KEY-----",
    "data:\n  a: «YWJj»\nkind: Secret\n---\ndata:\n  a: YWJj\nkind: ConfigMap",
    "kind: Secret\nstringData:\n  a: |\n    «b: c»\ntype: Opaque",
    r#"{"data":{"a":"«YWJj»"},"kind":"Secret","metadata":{"name":"db"}}"#,
    "- name: DB_PASSWORD\n  value: «plain»\n- name: MODE\n  value: plain",
    "env[DB_PASSWORD].value: «plain»",
    "password: |\n  «plain»\nuser: ops",
    r#"write file /a text="user = \"ü\"\npassword = \"«plain»\"\ntoken: «plain»" mode=600"#,
];

const HARMLESS: &[&str] = &[
    "curl -u ops:$PASSWORD -H \"Authorization: Bearer ${TOKEN}\" 'https://a?token=$(pass a)'",
    "docker run -u app:staff -p 80:80 a; date -u +%H:%M; journalctl -u kubelet",
    "--set token=env(TOKEN) --set token=plain --sudo-password 'file(/a)' stdin=token",
    "--token-auth-file=/a --enable-bootstrap-token=true --secret=web --user system:admin",
    "kube-system/bootstrap-token: not found",
    r#"{"a":"x --token=","token":7,"b":["https://a?token=",123456]}"#,
    "token expired\ntoken: expired\nerror: cannot get token: context deadline exceeded",
    "client-key: /etc/a.key\nprivate_key = \"/srv/pki/a\"\ntokenFile: /var/run/token",
    "HEX\nHEX  /etc/passwd\nimage: auth:v1.2.3@sha256:HEX",
    "secretName: web-tls\nexistingSecret: db\nsecret/db created\nsecret \"db-1234\" deleted",
    "- name: DB_PASSWORD\n  valueFrom:\n    secretKeyRef:\n      name: db\n      key: password",
    "ops ALL=(ALL) NOPASSWD: ALL\nPasswordAuthentication no\nsudo: a password is required",
    "passwd: password updated successfully\npassword requisite pam_deny.so",
    "automountServiceAccountToken: false\nauthorization:\n  mode: Webhook",
    "param password: secret\nlet token = read command \"a\"\nwhen token == \"abc\"",
    "-----BEGIN CERTIFICATE-----\nMHcC\n-----END CERTIFICATE-----",
];

#[test]
fn only_the_credentials_of_an_output_are_masked() {
    for marked in PRINTED.iter().chain(HARMLESS) {
        let marked = marked.replace("HEX", HEX);
        let text = marked.replace(['«', '»'], "");
        let expected = Vec::from_iter(marked.split(['«', '»']).step_by(2)).join("***");

        assert_eq!(mask(&text), expected);
        assert_eq!(mask(&expected), expected);
        assert_eq!(mask(&json!({ "a": text }).to_string()), json!({ "a": expected }).to_string());
    }
}

#[test]
fn each_usual_form_is_masked_in_each_kind_of_quotes() {
    for line in [
        "curl -u ops:hunter2 https://lb.example",
        "curl -sSu 'ops:hunter2 hunter2' https://lb.example",
        "curl -uops:hunter2",
        "curl --user=ops@example.com:hunter2",
        "curl -H \"Authorization: Bearer hunter2\" x",
        "curl -H 'X-Api-Key: hunter2' x",
        "curl -H 'PRIVATE-TOKEN:hunter2' x",
        "https://shop.example/?a=b&access_token=hunter2&c=d",
        "https://shop.example/?sig=hunter2",
        "lbctl --password hunter2 disable",
        "lbctl --api-key=\"hunter2\" disable",
        "LB_TOKEN=hunter2 lbctl",
        "docker login -u ops -p hunter2 hub.example",
        "mysql -uroot -phunter2 shop",
        "ctr images pull --user ops:hunter2 a",
        "crictl pull --creds ops:hunter2 a",
        "helm upgrade a b --set auth.rootPassword=hunter2",
        "kubectl create secret generic a --from-literal=password=hunter2",
        "kubeadm join --certificate-key hunter2 --control-plane",
        "sshpass -p hunter2 ssh lb",
        "curl -d password=hunter2 x",
        "curl -d '{\"user\": \"ops\", \"password\": \"hunter2\"}' x",
    ] {
        let expected = line.replace("hunter2 hunter2", "***").replace("hunter2", "***");
        let quotes: [fn(&str) -> String; 3] = [
            |line| line.to_string(),
            |line| serde_json::json!({ "a": line, "b": 1 }).to_string(),
            |line| format!("--set 'a={}'", line.replace('\'', r"'\''")),
        ];
        for quoted in quotes {
            assert_eq!(mask(&quoted(line)), quoted(&expected));
            assert_eq!(mask(&quoted(&expected)), quoted(&expected));
        }
    }
}

#[test]
fn a_command_can_identify_its_output_as_a_credential() {
    assert_eq!(mask_stdout("kubeadm certs certificate-key", HEX), "***");
    assert_eq!(mask_stdout("crictl ps -q", HEX), HEX);
    assert_eq!(mask_stdout("kubectl get secret a -o jsonpath={.data.b} | base64 -d", "plain"), "***");
    assert_eq!(mask_stdout("kubectl get secret a -o name", "secret/a"), "secret/a");
    assert_eq!(
        mask_stdout("helm upgrade a b", "REVISION: 2\nNOTES:\nLog in with plain"),
        "REVISION: 2\nNOTES:\n(omitted: see `helm get notes`)"
    );
}

#[test]
fn a_masked_token_is_recognized_as_a_copy() {
    assert!(has_mask("abcdef.***") && has_mask("eyJ***") && has_mask("password: ***"));
    assert!(!has_mask("*** System restart required ***"));
}

#[test]
fn any_text_keeps_its_lines_and_json_stays_valid() {
    let all = [PRINTED, HARMLESS, &["\u{1b}[0m😀\t\r\\"]].concat().join("\n");
    let pieces: Vec<&str> = all.split_inclusive([' ', '"', ':', '=', '\n', '\\']).collect();
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..20_000 {
        let mut text = String::new();
        for _ in 0..4 {
            text.extend(pieces[random.usize(..pieces.len())..].iter().take(random.usize(..6)).copied());
        }

        assert_eq!(mask(&text).matches('\n').count(), text.matches('\n').count(), "{text}");
        let object = json!({ "a": text, "b": 1 });
        for line in [format!("{object}"), format!("{object:#}")] {
            assert_eq!(serde_json::from_str::<serde_json::Value>(&mask(&line)).expect(&line)["b"], 1);
        }
    }
}
