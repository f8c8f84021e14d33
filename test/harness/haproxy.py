"""HAProxy in front of a cluster of brokers."""

import shutil

from harness import processes
from harness.cluster import Cluster

# It does not close the connections to a node that fails its check, so clients have to notice that themselves.
CONFIGURATION = """\
global
    maxconn 100
listen amqp
    bind 127.0.0.1:{port}
    mode tcp
    balance first
    option redispatch
    timeout connect 2s
    timeout client 3h
    timeout server 3h
    timeout check 3s
    option tcp-check
    tcp-check send-binary 414d515000000901
    tcp-check expect binary 000a000a
    default-server check inter 2s rise 1 fall 3
"""


class HAProxy:
    """Sends every connection to the first node that answers the protocol header with connection.start."""

    def __init__(self, cluster: Cluster) -> None:
        port = processes.free_port()
        self.url = f"amqp://guest:guest@127.0.0.1:{port}/%2f"
        servers = "".join(f"    server node{node.port} 127.0.0.1:{node.port}\n" for node in cluster.nodes)
        file = cluster.directory / "haproxy.cfg"
        file.write_text(CONFIGURATION.format(port=port) + servers, encoding="ascii")
        self._process = processes.start([shutil.which("haproxy") or "/usr/sbin/haproxy", "-db", "-f", str(file)],
                                        cluster.directory / "haproxy.log", processes.environment())

    def close(self) -> None:
        processes.end(self._process)
