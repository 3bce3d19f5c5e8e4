"""What a client without a login gets from a port.

Each probe takes a connection and returns a description of the answer. It raises TooMuch if that is more than a greeting,
a refusal or a bare health status.
"""

import os
import socket
import ssl
import struct

TIMEOUT_S = 20
CLOSED = "closed"
WORDS = "conf cons crst dirs dump envi gtmk hash isro mntr ruok srst srvr stat stmk wchc wchp wchs".split()
# The content type and major version of a TLS alert, which a TLS port sends to plaintext.
ALERT, ALERT_SIZE = b"\x15\x03", 7
HTTP_ANSWERS = {
    "/health": (200, b"ok\n"),
    "/ready": (200, b"ok\n"),
    "/metrics": (401, b"send http.auth.token as a bearer token or as the password\n"),
    "/": (404, b"/metrics, /health, /ready\n"),
}


class TooMuch(Exception):
    """An answer that an anonymous client must not get."""


def ports_of(pid):
    """The (protocol, host, port) of each socket on which a process listens."""
    sockets = set()
    for descriptor in os.listdir(f"/proc/{pid}/fd"):
        try:
            sockets.add(os.readlink(f"/proc/{pid}/fd/{descriptor}"))
        except FileNotFoundError:
            pass
    for protocol, state in (("tcp", "0A"), ("tcp6", "0A"), ("udp", "07"), ("udp6", "07")):
        if not os.path.exists(f"/proc/{pid}/net/{protocol}"):
            continue
        with open(f"/proc/{pid}/net/{protocol}") as table:
            rows = [line.split() for line in table][1:]
        for row in rows:
            if row[3] == state and f"socket:[{row[9]}]" in sockets:
                host, port = row[1].split(":")
                packed = b"".join(struct.pack("=I", int(host[at:at + 8], 16)) for at in range(0, len(host), 8))
                yield protocol, socket.inet_ntop(socket.AF_INET6 if "6" in protocol else socket.AF_INET, packed), int(port, 16)


def connect(address, authority=None):
    """With the file of an authority, the connection uses TLS and checks the server's certificate."""
    connection = socket.create_connection(address, TIMEOUT_S)
    if authority is None:
        return connection
    return ssl.create_default_context(cafile=authority).wrap_socket(connection, server_hostname=address[0])


def send(connection, data):
    try:
        connection.sendall(data)
    except (ConnectionError, ssl.SSLError):
        pass  # What the server sent before it closed is still to be read.


def read(connection, count=1 << 20):
    """Reads `count` bytes, or all until the server closes."""
    data = b""
    try:
        while len(data) < count and (more := connection.recv(count - len(data))):
            data += more
    except (ConnectionError, ssl.SSLError):
        pass
    return data


def refusal(data):
    if not data:
        return CLOSED
    if len(data) == ALERT_SIZE and data.startswith(ALERT):
        return CLOSED
    if data.startswith(b"HTTP/1.1 400 ") and data.endswith(b"\r\n\r\n"):
        return "HTTP 400"
    raise TooMuch(repr(data[:200]))


def exchange(connection, request):
    """Sends a frame. Returns the answer's frame, or the description of a refusal."""
    send(connection, struct.pack(">i", len(request)) + request)
    head = read(connection, 4)
    if len(head) < 4 or head[0] != 0:
        return refusal(head + read(connection))
    return read(connection, struct.unpack(">i", head)[0])


def kafka_request(key, version, body=b""):
    return struct.pack(">hhih", key, version, 1, 9) + b"anonymous" + body


def api_versions(connection):
    answer = exchange(connection, kafka_request(18, 0))
    if isinstance(answer, str):
        return answer
    _, error, count = struct.unpack_from(">ihi", answer)
    if len(answer) != 10 + 6 * count:
        raise TooMuch(repr(answer[:200]))
    return f"error {error}" if error else f"the versions of {count} APIs"


def metadata(connection):
    answer = exchange(connection, kafka_request(3, 1, struct.pack(">i", -1)))
    if isinstance(answer, str):
        return answer
    raise TooMuch(repr(answer[:200]))


def zookeeper(connection):
    """A ZooKeeper client sends its login in a session, so the session is the protocol's greeting."""
    answer = exchange(connection, struct.pack(">iqiqi16s?", 0, 0, 4000, 0, 16, bytes(16), False))
    if isinstance(answer, str):
        return answer
    if len(answer) != 37:
        raise TooMuch(repr(answer[:200]))
    # Everyone with a login may list the children of the root.
    answer = exchange(connection, struct.pack(">iii1s?", 1, 8, 1, b"/", False))
    if isinstance(answer, str):
        return f"a session, {answer} at the first request"
    _, _, error = struct.unpack_from(">iqi", answer)
    if error == 0 or len(answer) > 16 or read(connection):
        raise TooMuch(repr(answer[:200]))
    return f"a session, error {error} and {CLOSED} at the first request"


def word(name):
    def probe(connection):
        # Enough bytes for every protocol to see that this is not one of its requests.
        send(connection, name.encode() + b"\n" * 8 + b"\0" * 8)
        answer = read(connection)
        if (name, answer) == ("ruok", b"imok"):
            return "imok"
        reasons = ("it is not in the whitelist", "this member requires authentication")
        if answer in [f"{name} is not executed because {reason}.\n".encode() for reason in reasons]:
            return "not executed"
        return refusal(answer)

    return probe


def http(path):
    def probe(connection):
        send(connection, f"GET {path} HTTP/1.1\r\nHost: anonymous\r\n\r\n".encode())
        answer = read(connection)
        status, body = HTTP_ANSWERS[path]
        if answer.startswith(f"HTTP/1.1 {status} ".encode()) and answer.split(b"\r\n\r\n", 1)[1] == body:
            return f"{status} ok" if status == 200 else str(status)
        return refusal(answer)

    return probe


PROBES = {
    "ApiVersions": api_versions,
    "Metadata": metadata,
    "ZooKeeper": zookeeper,
    **{name: word(name) for name in WORDS},
    **{f"GET {path}": http(path) for path in HTTP_ANSWERS},
}


def survey(address, authority):
    """The answer to each probe, by name."""
    answers = {}
    for name, probe in PROBES.items():
        try:
            connection = connect(address, authority)
        except (ConnectionError, ssl.SSLError) as error:
            if authority is None or isinstance(error, (ConnectionRefusedError, ssl.SSLCertVerificationError)):
                raise
            return dict.fromkeys(PROBES, "no handshake")
        with connection:
            try:
                answers[name] = probe(connection)
            except TooMuch as error:
                raise TooMuch(f"{name} got {error}") from None
    return answers
