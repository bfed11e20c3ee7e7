"""Passes requests on to the API server, and counts them and the bytes of their answers."""

import asyncio
import re
import threading
from collections import Counter

from api import Api

REQUEST = re.compile(rb"(GET|POST|PATCH|PUT|DELETE) (/\S*) HTTP/1\.1\r\n")


def kind_of(method: str, address: str) -> str:
    """Returns what a request is about, without the names of objects."""
    path, _, query = address.partition("?")
    parts = re.sub(r"^/(api/v1|apis/[^/]+/[^/]+)(/namespaces/[^/]+(?=/))?", "", path).split("/")[1:]
    if len(parts) > 1:
        parts[1] = "NAME"
    selector = re.search(r"fieldSelector=([a-zA-Z.]+)", query)
    verb = "WATCH" if "watch=true" in query else method
    return f"{verb} {'/'.join(parts) or path}{f' by {selector[1]}' if selector else ''}"


class RequestCounter:
    def __init__(self, api: Api) -> None:
        self.api = api
        # Each key has whether the request belongs to a run, and its kind.
        self.requests: Counter[tuple[bool, str]] = Counter()
        self.bytes: Counter[tuple[bool, str]] = Counter()

        loop = asyncio.new_event_loop()
        server = loop.run_until_complete(asyncio.start_server(self.serve, api.address, 0))
        self.url = f"http://{api.address}:{server.sockets[0].getsockname()[1]}"
        threading.Thread(target=loop.run_forever, daemon=True).start()

    def clear(self) -> None:
        self.requests.clear()
        self.bytes.clear()

    async def serve(self, from_kup: asyncio.StreamReader, to_kup: asyncio.StreamWriter) -> None:
        from_api, to_api = await asyncio.open_connection(self.api.address, 6443, ssl=self.api.tls)
        # A connection has one request at a time, so an answer belongs to the last one.
        key = (False, "")

        async def pass_requests() -> None:
            nonlocal key
            while data := await from_kup.read(1 << 16):
                if request := REQUEST.match(data):
                    is_of_run = re.search(rb"user-agent: .*\d{8}-\d{6}", data) is not None
                    key = (is_of_run, kind_of(request[1].decode(), request[2].decode()))
                    self.requests[key] += 1
                    # kup sends no token without TLS.
                    data = data.replace(b"\r\n", f"\r\nAuthorization: Bearer {self.api.token}\r\n".encode(), 1)
                to_api.write(data)

        async def pass_answers() -> None:
            while data := await from_api.read(1 << 16):
                self.bytes[key] += len(data)
                to_kup.write(data)
                await to_kup.drain()

        # If one side has closed its connection, the other one is closed too.
        tasks = [asyncio.create_task(pass_requests()), asyncio.create_task(pass_answers())]
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        to_kup.close()
        to_api.close()
