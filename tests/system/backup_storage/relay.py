"""An HTTP relay in front of the S3 server, by which a test makes an exact request fail."""

import contextlib
import enum
import http.client
import http.server
import threading
from collections.abc import Callable, Iterator


class Fate(enum.Enum):
    DELIVERED = enum.auto()
    # The server executes the request, but the connection breaks before the reply.
    UNANSWERED = enum.auto()
    DROPPED = enum.auto()
    THROTTLED = enum.auto()
    CORRUPTED = enum.auto()


@contextlib.contextmanager
def relay(port: int, fate_of: Callable[[str, str], Fate]) -> Iterator[str]:
    """Yields its URL. `fate_of` gets the method and the path with the query."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            fate = fate_of(self.command, self.path)
            if fate == Fate.THROTTLED:
                self.send_error(503)
            if fate in (Fate.THROTTLED, Fate.DROPPED):
                return
            if fate == Fate.CORRUPTED:
                body = body[::-1]
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as server:
                server.request(self.command, self.path, body, dict(self.headers))
                reply = server.getresponse()
                body = reply.read()
            if fate != Fate.UNANSWERED:
                self.send_response_only(reply.status)
                self.send_header("etag", reply.getheader("etag", ""))
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

    for method in ("GET", "PUT", "POST", "DELETE"):
        setattr(Handler, f"do_{method}", Handler.forward)
    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, args=[0.01]).start()
        try:
            yield f"http://127.0.0.1:{listener.server_port}"
        finally:
            listener.shutdown()
