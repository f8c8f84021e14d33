"""Real servers for webhooks to talk to: nginx, an OAuth2 server and OpenSearch."""

import base64
import json
import shutil
import socket
import subprocess
import urllib.parse
import urllib.request
from contextlib import suppress

from harness import node, processes, virtualenvs
from harness.waiting import wait_until


class Server:
    """A subclass sets `command`, and may set `environment`."""

    environment = {}

    def __init__(self, directory):
        self.directory, self.port = directory, processes.free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        directory.mkdir()
        processes.own(directory)

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        self.stop()

    def start(self):
        self._process = processes.start([str(word) for word in self.command], self.directory / "output",
                                        processes.environment(**self.environment))
        wait_until(self._is_ready, 180, f"{self.command[0]} is ready")
        return self

    def stop(self):
        processes.end(self._process)

    def _is_ready(self):
        assert self._process.poll() is None, (self.directory / "output").read_text(encoding="utf-8")[-3000:]
        with suppress(OSError):
            return self.answers()

    def answers(self):
        with socket.create_connection(("127.0.0.1", self.port)):
            return True

    def call(self, path, body=None, headers=None, method=None):
        """Sends a dict as JSON, and returns the JSON of the response."""
        data = json.dumps(body).encode() if isinstance(body, dict) else body
        request = urllib.request.Request(self.url + path, data, headers or {"content-type": "application/json"}, method=method)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as response:
            return json.loads(response.read() or "null")


class Nginx(Server):
    def __init__(self, directory, server, http="", listen=""):
        super().__init__(directory)
        self.command = ["/usr/sbin/nginx", "-p", directory, "-c", "nginx.conf", "-e", "error.log"]
        (directory / "nginx.conf").write_text(f"""
            daemon off; master_process off; pid nginx.pid; worker_rlimit_nofile 4096;
            events {{ worker_connections 4096; }}
            http {{
                client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
                keepalive_requests 10000000;
                {http if "access_log" in http else http + " access_log off;"}
                server {{ listen 127.0.0.1:{self.port} {listen}; {server} }}
            }}""", encoding="ascii")


class TokenServer(Server):
    """The npm package oidc-provider. It forgets its tokens when it stops."""

    PACKAGES = node.Packages(node.COMMON.manifest / "oidc")

    def __init__(self, directory, clients, lifetime=600):
        super().__init__(directory)
        self.clients, self.environment = clients, node.environment(self.PACKAGES)
        script = shutil.copy(self.PACKAGES.manifest / "server.js", directory)
        self.command = ["node", script, self.port, lifetime, json.dumps(clients)]

    def auth(self, client):
        """The option of a webhook."""
        return {"token_url": f"{self.url}/token", "client_id": client, "client_secret": self.clients[client],
                "scope": "events:write"}

    def _ask(self, action, token, client):
        login = base64.b64encode(":".join(map(urllib.parse.quote_plus, (client, self.clients[client]))).encode()).decode()
        return self.call(f"/token/{action}", f"token={token}".encode(), {"authorization": f"Basic {login}"})

    def accepts(self, token, client):
        answer = self._ask("introspection", token, client)
        return answer["active"] and (answer["client_id"], answer["scope"]) == (client, "events:write")

    def revoke(self, token, client):
        self._ask("revocation", token, client)


class OpenSearch(Server):
    def __init__(self, directory):
        super().__init__(directory)
        prefix = virtualenvs.conda_programs("opensearch", "3.5").parent
        (prefix / "libexec/opensearch/plugins").mkdir(exist_ok=True)       # the package lacks it, and the server may not create it
        shutil.copytree(prefix / "libexec/opensearch/config", directory / "config")
        (directory / "config/jvm.options").write_text(
            "-Xms512m\n-Xmx512m\n-javaagent:agent/opensearch-agent.jar\n", encoding="ascii")
        subprocess.run(["chown", "-R", f"--reference={directory}", directory], check=True)
        self.environment = {"OPENSEARCH_PATH_CONF": str(directory / "config"), "OPENSEARCH_JAVA_HOME": str(prefix / "lib/jvm"),
                            "OPENSEARCH_TMPDIR": str(directory)}
        settings = {"path.data": directory / "data", "path.logs": directory / "logs", "network.host": "127.0.0.1",
                    "http.port": self.port, "transport.port": processes.free_port(), "discovery.type": "single-node",
                    "cluster.routing.allocation.disk.threshold_enabled": "false"}
        self.command = [prefix / "libexec/opensearch/bin/opensearch", *(f"-E{name}={value}" for name, value in settings.items())]

    def answers(self):
        return self.call("/_cluster/health?wait_for_status=yellow&timeout=1s")

    def create(self):
        """It refuses a name that is an object. A deleted document's version stays for seconds, as the tests' retries do."""
        self.call("/issues", {"settings": {"gc_deletes": "5s"},
                              "mappings": {"properties": {"id": {"type": "long"}, "name": {"type": "text"}}}}, method="PUT")

    def documents(self):
        self.call("/issues/_refresh")
        found, after = [], {}
        while hits := self.call("/issues/_search", {"size": 10_000, "sort": ["id"], **after})["hits"]["hits"]:
            found += [hit["_source"] for hit in hits]
            after = {"search_after": hits[-1]["sort"]}
        return found
