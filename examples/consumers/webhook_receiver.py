"""Usage: python3 webhook_receiver.py PORT

Prints each event that it gets on loopback. A real receiver must also verify the signature: see docs/how-to/webhooks.md.
"""

import json
import sys
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["content-length"])))
        print(event["event_type"], json.dumps(event["payload"]), flush=True)
        self.send_response_only(204)
        self.end_headers()


with ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler) as server, suppress(KeyboardInterrupt):
    print(f"Listening on port {server.server_port}", flush=True)
    server.serve_forever()
