"""What stands between a webhook and a search index in the tests, and a stand-in for OpenSearch."""

import http.client
import json
import threading

from harness.receiver import reset


class BulkIndex:
    """Answers as OpenSearch does. With versions=False it ignores them, so that every request in the wrong order shows.

    It refuses a name that is an object, and answers 429 to the items for which is_busy(id) is true.
    """

    def __init__(self, versions=True):
        self._documents, self._versions, self._lock = {}, {}, threading.Lock()
        self.has_versions, self.is_busy = versions, lambda key: False

    def answer(self, request):
        items, lines = [], map(json.loads, request.body.splitlines())
        with self._lock:
            if "_delete_by_query" in request.path:
                self._versions |= {key: self._versions[key] + 1 for key in self._documents}
                self._documents.clear()
                return 200
            for line in lines:
                (action, target), = line.items()
                status = self._apply(target["_id"], target.get("version", 0), next(lines) if action == "index" else None)
                items.append({action: {"status": status} | ({"error": {"reason": "x" * 150}} if status not in (200, 404) else {})})
        return 200, {}, json.dumps({"items": items}).encode()

    def _apply(self, key, version, document):
        if self.is_busy(key):
            return 429
        if document and isinstance(document["name"], dict):
            return 400
        if self.has_versions and version < self._versions.get(key, 0):
            return 409
        self._versions[key] = version
        if document:
            self._documents[key] = document
        return 200 if document or self._documents.pop(key, None) else 404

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
