"""A small client of RESP2, for tools that need nothing installed."""

import socket

# Bytes of a word from which on it is sent as it is, without a copy.
LONG_BYTES_MIN = 1 << 20


class Refused(Exception):
    """The server answered with an error."""


class Client:
    """One connection to a port of this machine."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb")

    def call(self, *words):
        return self.call_all([words])[0]

    def call_all(self, commands):
        """Sends them as one pipeline, and returns their replies."""
        short = []
        for piece in (piece for words in commands for piece in pieces(words)):
            if len(piece) < LONG_BYTES_MIN:
                short.append(piece)
            else:
                self.socket.sendall(b"".join(short))
                self.socket.sendall(piece)
                short = []
        self.socket.sendall(b"".join(short))
        return [self.reply() for _ in commands]

    def reply(self):
        """The next one: bytes, also for a number, a list, or None."""
        line = self.file.readline()
        kind, rest = line[:1], line[1:-2]
        if not line:
            raise ConnectionError("the server has closed the connection")
        if kind in b"+:":
            return rest
        if kind == b"-":
            raise Refused(rest.decode())
        if rest == b"-1":
            return None
        if kind == b"*":
            return [self.reply() for _ in range(int(rest))]
        value = self.file.read(int(rest))
        self.file.read(2)
        return value


def encode(*words):
    """A command as it is sent."""
    return b"".join(pieces(words))


def pieces(words):
    yield b"*%d\r\n" % len(words)
    for word in words:
        word = word if isinstance(word, bytes) else str(word).encode()
        yield from (b"$%d\r\n" % len(word), word, b"\r\n")
