"""HTTP servers on loopback that make an exact request to S3 fail, or imitate another service."""

import contextlib
import enum
import http.client
import http.server
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field


@dataclass
class Reply:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


@dataclass
class Request:
    method: str
    # With the query.
    path: str
    # The names are in lowercase.
    headers: dict[str, str]
    body: bytes
    client_port: int

    def forward(self, port: int) -> Reply:
        headers = {name: it for name, it in self.headers.items() if name != "expect"}
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as server:
            server.request(self.method, self.path, self.body, headers)
            reply = server.getresponse()
            kept = {name: it for name in ("etag", "content-range") if (it := reply.getheader(name))}
            return Reply(reply.status, reply.read(), kept)


class Fate(enum.Enum):
    DELIVERED = enum.auto()
    # The server executes the request, but the connection breaks before the reply.
    UNANSWERED = enum.auto()
    DROPPED = enum.auto()
    THROTTLED = enum.auto()
    CORRUPTED = enum.auto()


def refusal(status: int, code: str, message: str = "") -> Reply:
    return Reply(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode())


@contextlib.contextmanager
def serve(answer: Callable[[Request], Reply | None]) -> Iterator[str]:
    """Yields its URL. Without a reply, the connection breaks."""

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def respond(self) -> None:
            headers = {name.lower(): it for name, it in self.headers.items()}
            body = self.rfile.read(int(headers.get("content-length", 0)))
            reply = answer(Request(self.command, self.path, headers, body, self.client_address[1]))
            self.close_connection = reply is None
            if reply:
                self.send_response_only(reply.status)
                for header in (*reply.headers.items(), ("content-length", str(len(reply.body)))):
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(reply.body)

    for method in ("GET", "PUT", "POST", "DELETE", "CONNECT"):
        setattr(Handler, f"do_{method}", Handler.respond)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, args=[0.01]).start()
        try:
            yield f"http://127.0.0.1:{listener.server_port}"
        finally:
            listener.shutdown()


def relay(port: int, fate_of: Callable[[str, str], Fate]) -> contextlib.AbstractContextManager[str]:
    """Yields its URL. `fate_of` gets the method and the path with the query, one at a time."""
    lock = threading.Lock()

    def answer(request: Request) -> Reply | None:
        with lock:
            fate = fate_of(request.method, request.path)
        if fate in (Fate.THROTTLED, Fate.DROPPED):
            return Reply(503) if fate == Fate.THROTTLED else None
        if fate == Fate.CORRUPTED:
            request.body = request.body[::-1]
        reply = request.forward(port)
        return None if fate == Fate.UNANSWERED else reply

    return serve(answer)
