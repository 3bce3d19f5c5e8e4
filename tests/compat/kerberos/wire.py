"""Logins message by message, for what no client library does: repeating one, or naming another user."""

import base64
import socket
import struct

import kerberos

NO_LAYER = b"\x01\0\0\0"


class Refused(Exception):
    pass


class Peer:
    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.input = self.socket.makefile("rb")

    def ask(self, message):
        self.socket.sendall(sized(message))
        if len(head := self.input.read(4)) < 4:
            raise Refused("the connection was closed")
        return self.input.read(struct.unpack(">i", head)[0])


def sized(data):
    return struct.pack(">i", len(data)) + data


class Broker(Peer):
    """After version 0 of the handshake, tokens have no headers. Nor have they without a handshake: version None."""
    service = "kafka"

    def __init__(self, port, version=1):
        super().__init__(port)
        self.version = version
        if version is not None:
            assert self.ask(struct.pack(">hhihh", 17, version, 1, -1, 6) + b"GSSAPI")[4:6] == b"\0\0"

    def send(self, token):
        if not self.version:
            return self.ask(token)
        reply = self.ask(struct.pack(">hhih", 36, 0, 2, -1) + sized(token))
        error, length = struct.unpack(">hh", reply[4:8])
        if error:
            raise Refused(reply[8:8 + length].decode())
        return reply[12 + max(length, 0):]


class Coordinator(Peer):
    service = "zookeeper"

    def __init__(self, port):
        super().__init__(port)
        self.ask(struct.pack(">iqiqi16s?", 0, 0, 30000, 0, 16, bytes(16), False))

    def send(self, token):
        reply = self.ask(struct.pack(">ii", 1, 102) + sized(token))
        if error := struct.unpack(">i", reply[12:16])[0]:
            raise Refused(f"error {error}")
        return reply[20:]


def begin(service):
    """A context and its first token, from the ticket of kinit. Like Java, it asks for no proof of the server."""
    _, context = kerberos.authGSSClientInit(f"{service}@localhost", gssflags=kerberos.GSS_C_INTEG_FLAG)
    kerberos.authGSSClientStep(context, "")
    return context, base64.b64decode(kerberos.authGSSClientResponse(context))


def log_in(peer, choice=NO_LAYER, service=None):
    """Returns the two tokens."""
    context, ticket = begin(service or peer.service)
    kerberos.authGSSClientUnwrap(context, base64.b64encode(peer.send(ticket)).decode())
    assert base64.b64decode(kerberos.authGSSClientResponse(context)) == NO_LAYER
    kerberos.authGSSClientWrap(context, base64.b64encode(choice).decode())
    last = base64.b64decode(kerberos.authGSSClientResponse(context))
    peer.send(last)
    return [ticket, last]
