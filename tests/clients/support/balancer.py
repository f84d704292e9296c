"""A TCP load balancer on loopback, which gives several servers one address."""

import contextlib
import itertools
import socket
import threading
from collections.abc import Sequence


class Balancer(contextlib.AbstractContextManager):
    """Passes each connection to the next server that accepts it. When either side closes, it closes the other."""

    def __init__(self, ports: Sequence[int]) -> None:
        self.ports = ports
        self.rotation = itertools.cycle(ports)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                if server := self.connect():
                    threading.Thread(target=relay, args=(client, server), daemon=True).start()
                else:
                    client.close()

    def connect(self) -> socket.socket | None:
        for port in itertools.islice(self.rotation, len(self.ports)):
            with contextlib.suppress(OSError):
                return socket.create_connection(("127.0.0.1", port))

        return None

    def __exit__(self, *_: object) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


def relay(client: socket.socket, server: socket.socket) -> None:
    with client, server:
        replies = threading.Thread(target=copy, args=(server, client), daemon=True)
        replies.start()
        copy(client, server)
        replies.join()


def copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)

    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
