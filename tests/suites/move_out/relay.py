"""A TCP relay that can delay chosen requests, to stop a move at an exact step."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator


@contextlib.contextmanager
def relay(port: int, before_request: Callable[[bytes], None]) -> Iterator[int]:
    """Yields its port. A connection's bytes reach `port` once `before_request` has returned."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection(("127.0.0.1", port)) as server:
                replies = threading.Thread(target=_carry, args=(server, self.request))
                replies.start()
                _carry(self.request, server, before_request)
                replies.join()

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as listener:
        threading.Thread(target=listener.serve_forever, args=[0.01]).start()
        try:
            yield listener.server_address[1]
        finally:
            listener.shutdown()


def _carry(
    source: socket.socket, sink: socket.socket, observe: Callable[[bytes], None] = lambda _: None
) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            observe(data)
            sink.sendall(data)
    with contextlib.suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)
