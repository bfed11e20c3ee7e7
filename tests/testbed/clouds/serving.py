"""The HTTPS servers of the bench. They use the certificate that the API server has made for itself."""

import json
import ssl
import sys
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer

from api import Json


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: "Server"

    def do_GET(self) -> None:
        self.server.respond(self)

    do_POST = do_PUT = do_PATCH = do_DELETE = do_GET

    def body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def reply(self, status: int, answer: Json, headers: dict[str, str] | None = None) -> None:
        content = json.dumps(answer).encode()
        self.send_response(status)
        for name, value in {"Content-Type": "application/json", "Content-Length": str(len(content)), **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, format: str, *args: object) -> None:
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, folder: Path, address: str, port: int, respond: Callable[[Request], None]) -> None:
        super().__init__((address, port), Request)
        self.respond = respond
        self.url = f"https://{address}:{self.server_address[1]}"

        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate(folder), folder / "certs/apiserver.key")
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_bind(self) -> None:
        """Unlike the base class, it does not ask a name server for its own name."""
        TCPServer.server_bind(self)

    def handle_error(self, request: object, client_address: object) -> None:
        """A client may leave at any time. Each other error ends the test."""
        error = sys.exc_info()[1]
        if error and not isinstance(error, ConnectionError | ssl.SSLError):
            raise error


def certificate(folder: Path) -> Path:
    """Returns the file with the certificate and its authority."""
    return folder / "certs/apiserver.crt"
