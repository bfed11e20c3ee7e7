"""Stands in front of the API server, which cannot change its version. It answers `/version`, and passes all other requests on."""

import http.client
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from api import Api
from serving import Request, Server

# These headers are about one connection.
OWN_HEADERS = {"connection", "content-length", "transfer-encoding"}


class Front:
    def __init__(self, api: Api, folder: Path, version: Callable[[], str]) -> None:
        self.api = api
        self.version = version
        self.url = Server(folder, api.address, 0, self.respond).url

    def respond(self, request: Request) -> None:
        if request.path.partition("?")[0].rstrip("/") == "/version":
            self.tell_version(request)
        else:
            self.pass_on(request)

    def tell_version(self, request: Request) -> None:
        version = self.version()
        minor = version.split(".")[1]
        played = {"gitVersion": version, "minor": minor, "emulationMinor": minor, "minCompatibilityMinor": str(int(minor) - 1)}
        request.reply(200, self.api.send("GET", "/version") | played)

    def pass_on(self, request: Request) -> None:
        with closing(http.client.HTTPSConnection(self.api.address, 6443, context=self.api.tls)) as connection:
            connection.request(request.command, request.path, request.body(), dict(request.headers))
            response = connection.getresponse()

            request.send_response_only(response.status)
            for name, value in response.getheaders():
                if name.lower() not in OWN_HEADERS:
                    request.send_header(name, value)
            request.send_header("Transfer-Encoding", "chunked")
            request.end_headers()

            # A watch has no end, so each part goes out at once.
            while part := response.read1():
                request.wfile.write(b"%x\r\n%s\r\n" % (len(part), part))
            request.wfile.write(b"0\r\n\r\n")
