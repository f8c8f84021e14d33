"""librdkafka's mock cluster in a separate process. Run as a program, this file serves calls from standard input."""

import ctypes
import json
import subprocess
import sys
import threading


class MockCluster:
    """One broker. It keeps 5 MiB per partition, and creates topics with four partitions on demand."""

    def __init__(self):
        self.process = subprocess.Popen([sys.executable, __file__], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.port = int(self.process.stdout.readline())
        self._lock = threading.Lock()

    def call(self, *function_and_arguments):
        with self._lock:
            print(json.dumps(function_and_arguments), file=self.process.stdin, flush=True)
            assert self.process.stdout.readline()

    def close(self):
        self.process.kill()
        self.process.communicate()


def serve():
    library = ctypes.CDLL("librdkafka.so.1")

    def call(name, *arguments, result=ctypes.c_void_p):
        function = getattr(library, f"rd_kafka_{name}")
        function.restype = result
        return function(*(each.encode() if isinstance(each, str) else ctypes.c_long(each) for each in arguments))

    config = call("conf_new")
    call("conf_set", config, "log_level", "0", 0, 0)
    cluster = call("mock_cluster_new", call("new", 0, config, 0, 0), 1)
    print(int(call("mock_cluster_bootstraps", cluster, result=ctypes.c_char_p).split(b":")[1]), flush=True)
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        print(call(f"mock_{name}", cluster, *arguments), flush=True)


if __name__ == "__main__":
    serve()
