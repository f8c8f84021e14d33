"""What stands between a webhook and a search index in the tests, and a stand-in for OpenSearch."""

import http.client
import json
import threading

from harness.receiver import reset


class BulkIndex:
    """Has no versions, so that every request in the wrong order shows."""

    def __init__(self):
        self._documents, self._lock = {}, threading.Lock()

    def answer(self, request):
        errors, lines = False, map(json.loads, request.body.splitlines())
        with self._lock:
            if "_delete_by_query" in request.path:
                self._documents.clear()
                return 200
            for action in lines:
                if "delete" in action:
                    self._documents.pop(action["delete"]["_id"], None)
                elif isinstance((document := next(lines))["name"], dict):
                    errors = True
                else:
                    self._documents[action["index"]["_id"]] = document
        return 200, {}, json.dumps({"errors": errors}).encode()

    def documents(self):
        return list(self._documents.values())


def forward(server, request):
    connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=60)
    try:
        connection.request(request.method, request.path, request.body, request.headers)
        response = connection.getresponse()
        return response.status, {}, response.read()
    except (OSError, http.client.HTTPException):
        return reset
    finally:
        connection.close()
