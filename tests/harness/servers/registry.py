"""A small client of the schema registry."""

import http.client
import json


class Registry:
    """One connection, which is opened again after a failure."""

    def __init__(self, port, timeout_s=30):
        self.connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout_s)

    def call(self, method, path, body=None):
        """Returns the status and the body; the status is 0 if no answer came."""
        try:
            self.connection.request(method, path, body and json.dumps(body).encode())
            response = self.connection.getresponse()
            return response.status, json.loads(response.read())
        except (OSError, http.client.HTTPException):
            self.connection.close()
            return 0, None


def avro_record(name, fields):
    """The stored form of a record with these types, by field name."""
    fields = [{"name": field, "type": kind} for field, kind in fields.items()]
    return json.dumps({"type": "record", "name": name, "fields": fields}, separators=(",", ":"))
