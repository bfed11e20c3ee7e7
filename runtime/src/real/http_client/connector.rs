//! Connections for HTTP: direct or through a proxy, with TLS or without.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use http::{HeaderValue, Uri};
use hyper::body::Body;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connect, Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tower::{BoxError, ServiceExt, service_fn};

/// The timeout for opening a connection.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The settings for connecting to a server.
#[derive(Clone)]
pub(crate) struct TlsConnector {
    /// The trusted certificate authorities and the client certificate.
    pub(crate) tls: Arc<ClientConfig>,
    /// The name that the server's certificate must contain, if it differs from the host name.
    pub(crate) name: Option<ServerName<'static>>,
    /// The proxy with its login, if there is one.
    pub(crate) proxy: Option<Intercept>,
}

impl TlsConnector {
    /// Creates a client with these settings. It keeps at most `idle` unused connections per host for later requests.
    pub(crate) fn client<B: Body<Data: Send> + Send>(self, idle: usize) -> Client<impl Connect + Clone, B> {
        let late = |_| format!("no connection within {} s", TIMEOUT.as_secs());
        let connect = service_fn(move |target| {
            let stream = self.clone().connect(target);
            async move { tokio::time::timeout(TIMEOUT, stream).await.map_err(late)? }.boxed()
        });
        Client::builder(TokioExecutor::new()).pool_max_idle_per_host(idle).build(connect)
    }

    /// Returns the `Proxy-Authorization` header. Only a proxy that reads the requests itself needs it.
    pub(crate) fn proxy_authorization(&self, target: &Uri) -> Option<HeaderValue> {
        self.proxy.as_ref().filter(|_| target.scheme_str() == Some("http"))?.basic_auth().cloned()
    }

    async fn connect(self, target: Uri) -> Result<Stream, BoxError> {
        let mut http = HttpConnector::new();
        http.enforce_http(false);
        http.set_connect_timeout(Some(TIMEOUT));
        let Some(proxy) = &self.proxy else {
            return Ok(Stream::new(self.with_tls(http).oneshot(target).await?));
        };
        let address = proxy.uri().clone();
        let to_proxy = TlsConnector { name: None, ..self.clone() };
        match address.scheme_str().unwrap_or_default() {
            "socks5" | "socks5h" => {
                let mut socks = SocksV5::new(address, http);
                if let Some((user, password)) = proxy.raw_auth() {
                    socks = socks.with_auth(user.to_string(), password.to_string());
                }
                Ok(Stream::new(self.with_tls(socks).oneshot(target).await?))
            }
            "http" | "https" if target.scheme_str() == Some("http") => {
                Ok(Stream { io: Box::new(to_proxy.with_tls(http).oneshot(address).await?), is_proxied: true })
            }
            "http" | "https" => {
                let mut tunnel = Tunnel::new(address, to_proxy.with_tls(http));
                if let Some(login) = proxy.basic_auth() {
                    tunnel = tunnel.with_auth(login.clone());
                }
                Ok(Stream::new(self.with_tls(tunnel).oneshot(target).await?))
            }
            other => Err(format!("the proxy protocol `{other}` is not supported").into()),
        }
    }

    /// Adds TLS if the URL requires it.
    fn with_tls<C>(&self, connector: C) -> HttpsConnector<C> {
        let mut builder = HttpsConnectorBuilder::new().with_tls_config((*self.tls).clone()).https_or_http();
        if let Some(name) = &self.name {
            builder = builder.with_server_name_resolver(FixedServerNameResolver::new(name.clone()));
        }
        builder.enable_http1().wrap_connector(connector)
    }
}

/// The traits that a connection must implement.
trait Io: Read + Write + Connection + Send + Unpin {}
impl<T: Read + Write + Connection + Send + Unpin> Io for T {}

/// A connection. Requests to a proxy that reads them must contain absolute URLs.
struct Stream {
    io: Box<dyn Io>,
    is_proxied: bool,
}

impl Stream {
    fn new(io: impl Io + 'static) -> Stream {
        Stream { io: Box::new(io), is_proxied: false }
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.io.connected().proxy(self.is_proxied)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
