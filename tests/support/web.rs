//! An HTTP server for tests. It records all requests and returns predefined responses.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

/// A received request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Came {
    /// The method and path, such as `POST /hook`.
    pub(crate) what: String,
    /// The headers, with names in lower case.
    pub(crate) headers: Vec<(String, String)>,
    /// The body of the request.
    pub(crate) body: String,
}

/// The Lease of the lock, for the mock of an API.
#[derive(Default)]
pub(crate) struct LockLease(Mutex<Option<serde_json::Value>>);

impl LockLease {
    /// Answers a request for it. Returns `None` for any other request, and if it does not exist.
    pub(crate) fn answer(&self, came: &Came) -> Option<(u16, String)> {
        let (method, path) = came.what.split_once(' ')?;
        let path = path.split('?').next()?;
        let body: serde_json::Value = serde_json::from_str(&came.body).unwrap_or_default();
        let mut stored = self.0.lock().unwrap();
        let mut lease = match method {
            "POST" if path.ends_with("/leases") && body["metadata"]["name"] == "kup" => body.clone(),
            _ if path.ends_with("/leases/kup") => stored.clone()?,
            _ => return None,
        };

        if body.is_object() {
            json_patch::merge(&mut lease, &body);
        } else if body.is_array()
            && json_patch::patch(&mut lease, &serde_json::from_value::<json_patch::Patch>(body).ok()?)
                .is_err()
        {
            return Some((422, r#"{"kind":"Status","status":"Failure","code":422}"#.to_string()));
        }
        lease["metadata"]["resourceVersion"] = "1".into();
        Some((200, stored.insert(lease).to_string()))
    }
}

/// An HTTP server on a local port.
pub(crate) struct Web {
    port: u16,
    came: Arc<Mutex<Vec<Came>>>,
}

impl Web {
    /// Starts a server whose response depends on the number of earlier requests.
    pub(crate) fn start(answer: impl Fn(usize) -> (u16, &'static str) + Send + 'static) -> Web {
        let before = std::cell::Cell::new(0);
        Web::answering(move |_| {
            let (status, body) = answer(before.replace(before.get() + 1));
            (status, body.to_string())
        })
    }

    /// Starts a server whose response depends on the request.
    pub(crate) fn answering(answer: impl Fn(&Came) -> (u16, String) + Send + 'static) -> Web {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let came = Arc::new(Mutex::new(Vec::new()));
        let kept = came.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let request = read(&stream);
                let (status, body) = answer(&request);
                kept.lock().unwrap().push(request);
                let head = format!(
                    "HTTP/1.1 {status} x\r\nlocation: /moved\r\nretry-after: 1\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
                    body.len()
                );
                let _ = stream.write_all(format!("{head}{body}").as_bytes());
            }
        });
        Web { port, came }
    }

    /// Returns the host and port, as a playbook lists them.
    pub(crate) fn host(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns all requests so far.
    pub(crate) fn came(&self) -> Vec<Came> {
        self.came.lock().unwrap().clone()
    }
}

fn read(stream: &TcpStream) -> Came {
    let mut reader = BufReader::new(stream);
    let mut line = || {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        line.trim_end().to_string()
    };
    let first = line();
    let what = first.rsplit_once(' ').map_or(first.clone(), |(what, _)| what.to_string());
    let mut headers = Vec::new();
    loop {
        let header = line();
        let Some((name, value)) = header.split_once(": ") else { break };
        headers.push((name.to_lowercase(), value.to_string()));
    }
    let length = headers.iter().find(|(name, _)| name == "content-length");
    let mut body = vec![0; length.map_or(0, |(_, length)| length.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    Came { what, headers, body: String::from_utf8(body).unwrap() }
}
