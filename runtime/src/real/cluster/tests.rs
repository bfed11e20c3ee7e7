use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

const TWO: &str = "
apiVersion: v1
kind: Config
current-context: a
clusters: [{name: one, cluster: {server: 'http://127.0.0.1:1'}}]
contexts: [{name: a, context: {cluster: one}}, {name: b, context: {cluster: gone}}]
";

pub(super) async fn with(text: &str, context: Option<&str>) -> Result<ClusterClient, ConnectError> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("config");
    std::fs::write(&path, text).unwrap();
    connect(&ConnectOptions { kubeconfig: Some(path), context: context.map(String::from) }).await
}

async fn message(text: &str, context: Option<&str>) -> String {
    with(text, context).await.err().unwrap().to_string()
}

#[tokio::test]
async fn what_is_wrong_with_a_kubeconfig_is_told() {
    let missing = connect(&ConnectOptions { kubeconfig: Some("/nowhere".into()), context: None }).await;
    assert!(missing.err().unwrap().to_string().starts_with("no kubeconfig: `/nowhere` does not exist\n"));
    let text = "context `c` not found in the kubeconfig\nhint: choose one with `--context`: `a`, `b`";
    assert_eq!(message(TWO, Some("c")).await, text);
    for empty in ["", "apiVersion: v1\nkind: Config\n"] {
        assert!(message(empty, None).await.starts_with("the kubeconfig has no contexts\nhint: "));
    }
    assert!(message(TWO, Some("b")).await.contains("cannot use context `b`"));
    assert!(message(&TWO.replace("current-context: a", ""), None).await.contains("`a`, `b`"));
}

#[tokio::test]
async fn bytes_that_are_no_text_are_no_kubeconfig() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("config");
    for bytes in [
        &b"\xff\xfe"[..],
        b"\xff\xfea",
        b"\xfe\xffabc",
        b"\xff\xfe\x00\xd8",
        b"\xef\xbb\xbf\xff",
        b"\xff",
        b"\0",
    ] {
        std::fs::write(&path, bytes).unwrap();
        let cluster = connect(&ConnectOptions { kubeconfig: Some(path.clone()), context: None }).await;
        assert!(cluster.is_err(), "{bytes:?}");
    }
    std::fs::File::create(&path).unwrap().set_len(100 << 20).unwrap();
    let large = connect(&ConnectOptions { kubeconfig: Some(path.clone()), context: None }).await;
    assert!(large.err().unwrap().to_string().contains("larger than 16 MiB"));
}

#[tokio::test]
async fn a_broken_kubeconfig_is_not_quoted() {
    let text = message("users:\n- name: ann\n  user: { token: hunter2\n", None).await;
    assert!(text.contains("invalid YAML at line") && !text.contains("hunter2"), "{text}");
    let odd =
        TWO.replace("cluster: one", "cluster: one, user: ann") + "users: [{ name: ann, user: hunter2 }]\n";
    assert!(with(&odd, None).await.is_ok(), "a user who is only a word has no credential");
}

#[tokio::test]
async fn an_api_that_is_not_there_is_told_with_its_address() {
    let text = with(TWO, None).await.unwrap().reach().await.unwrap_err().to_string();
    assert!(text.starts_with("cannot reach the API server at http://127.0.0.1:1: "), "{text}");
    assert!(text.contains("onnection refused\nhint: "), "no layers and numbers: {text}");
    assert!(!text.contains("ServiceError"), "{text}");
}

/// Returns a listener, and a kubeconfig with its address.
pub(super) async fn unsteady() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let text = TWO.replace("127.0.0.1:1", &listener.local_addr().unwrap().to_string());
    (listener, text)
}

#[tokio::test]
async fn a_client_outlives_its_connections_and_tries_nothing_twice() {
    let (listener, text) = unsteady().await;
    let served = tokio::spawn(async move {
        let mut served = 0;
        for code in ["200 OK", "503 Service Unavailable", "200 OK"] {
            let (mut socket, _) = listener.accept().await.unwrap();
            // The whole request must be read. Closing a socket with unread data could discard the answer.
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert!(socket.read_buf(&mut request).await.unwrap() > 0);
            }
            let body = r#"{"major":"1","minor":"34","gitVersion":"v1.34.2","gitCommit":"","gitTreeState":"","buildDate":"","goVersion":"","compiler":"","platform":""}"#;
            let answer = format!("HTTP/1.1 {code}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            socket.write_all(answer.as_bytes()).await.unwrap();
            served += 1;
        }
        served
    });
    let cluster = with(&text, None).await.unwrap();
    // The client may still use a connection that has just ended, and then the request is lost.
    let ended = || tokio::time::sleep(Duration::from_millis(50));
    assert_eq!(cluster.reach().await.unwrap(), "v1.34.2");
    ended().await;
    assert!(cluster.reach().await.is_err());
    ended().await;
    assert_eq!(cluster.reach().await.unwrap(), "v1.34.2");
    assert_eq!(served.await.unwrap(), 3);
}

#[tokio::test]
async fn a_silent_api_does_not_hold_a_call_for_ever() {
    let (listener, text) = unsteady().await;
    let held = tokio::spawn(async move { listener.accept().await });
    let server = text.split('\'').find(|part| part.starts_with("http://")).unwrap();
    let client = kube::Client::try_from(kube::Config::new(server.parse().unwrap())).unwrap();
    let request = Request::get("/version").body(Body::empty()).unwrap();
    let error = renewal::send_within(Duration::from_millis(200), &client, request).await.unwrap_err();
    assert!(error.to_string().contains("no response to GET /version"), "{error}");
    assert!(held.await.unwrap().is_ok());
}

/// Sends a request to a server that gives these answers. Returns the last status, and the requests that the server has got.
async fn throttled(answers: &[&'static str], request: http::request::Builder) -> (u16, Vec<String>) {
    let (listener, text) = unsteady().await;
    let (got, mut requests) = tokio::sync::mpsc::unbounded_channel();
    let answers = answers.to_vec();
    tokio::spawn(async move {
        for head in answers {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert!(socket.read_buf(&mut request).await.unwrap() > 0);
            }
            got.send(String::from_utf8(request).unwrap()).unwrap();
            let answer = format!("HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            socket.write_all(answer.as_bytes()).await.unwrap();
        }
    });

    let client = for_run(with(&text, None).await.unwrap().client, "r1");
    let status = client.send(request.body(Body::empty()).unwrap()).await.unwrap().status().as_u16();
    (status, std::iter::from_fn(|| requests.try_recv().ok()).collect())
}

#[tokio::test]
async fn a_throttled_request_is_repeated_and_names_its_run() {
    const LATER: &str = "429 Too Many Requests\r\nretry-after: 0";
    let (status, requests) = throttled(&[LATER, LATER, "200 OK"], Request::get("/api/v1/nodes")).await;
    assert_eq!((status, requests.len()), (200, 3));
    let agent = format!("user-agent: kup/{} run/r1\r\n", env!("CARGO_PKG_VERSION"));
    assert!(requests.iter().all(|request| request.contains(&agent)), "{requests:?}");

    let (status, requests) = throttled(&[LATER; 12], Request::get("/api/v1/nodes")).await;
    assert_eq!((status, requests.len()), (429, 11));
    for once in [
        Request::post("/api/v1/namespaces/a/pods/b/eviction"),
        Request::get("/api/v1/nodes").extension(crate::port::AskOnce),
    ] {
        assert_eq!(throttled(&[LATER, "200 OK"], once).await.0, 429);
    }
}
