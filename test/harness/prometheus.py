"""A throw-away Prometheus, and the exporter that it scrapes, with the files of monitoring/ as an administrator has them.

Only time runs faster: what they count in minutes is seconds here.
"""

import json
import re
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

from harness import processes
from harness.waiting import wait_until

FILES = Path(__file__).resolve().parents[2] / "monitoring"

CONFIGURATION = """\
global: {{scrape_interval: 2s, scrape_timeout: 2s, evaluation_interval: 1s}}
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: outbox_relay
    static_configs: [{{targets: ['127.0.0.1:{port}'], labels: {{instance: db1}}}}]
"""


def hurry(text):
    return re.sub(r"\b(\d+)m\b", r"\1s", text)


class Prometheus:
    QUERIES = "postgres_exporter.yaml"

    def __init__(self, directory, dsn):
        """dsn: of a role that has pg_monitor."""
        self.directory = Path(directory)
        self.dsn = dsn
        self.port = processes.free_port()
        self.exporter_port = processes.free_port()
        self._running = []

    def start(self):
        self.directory.mkdir()
        processes.own(self.directory)
        # An event is late after 5 minutes.
        queries = (FILES / self.QUERIES).read_text(encoding="utf-8")
        queries = re.sub(r"outbox\.(problems|health)\(\)", r"outbox.\1('5 seconds')", queries)
        (self.directory / "queries.yaml").write_text(queries, encoding="utf-8")
        (self.directory / "alerts.yaml").write_text(hurry((FILES / "alerts.yaml").read_text(encoding="utf-8")), encoding="utf-8")
        (self.directory / "prometheus.yaml").write_text(CONFIGURATION.format(port=self.exporter_port), encoding="utf-8")
        self._run("exporter", ["prometheus-postgres-exporter", "--disable-default-metrics", "--disable-settings-metrics",
                               "--no-collector.database", "--no-collector.bgwriter",
                               f"--extend.query-path={self.directory}/queries.yaml",
                               f"--web.listen-address=127.0.0.1:{self.exporter_port}"], DATA_SOURCE_NAME=self.dsn)
        return self._run_prometheus()

    def _run_prometheus(self):
        self._run("prometheus", ["prometheus", f"--config.file={self.directory}/prometheus.yaml",
                                 f"--storage.tsdb.path={self.directory}/data", f"--web.listen-address=127.0.0.1:{self.port}"])
        wait_until(lambda: self.query("outbox_health"), 30, f"Prometheus has scraped the exporter (see {self.directory})")
        return self

    def _run(self, name, command, **environment):
        log = self.directory / f"{name}.log"
        log.touch()
        processes.own(log)
        self._running.append(processes.start(command, log, processes.environment(**environment)))

    def stop(self):
        for process in reversed(self._running):
            processes.end(process)

    def exported(self):
        """What the exporter says, as text."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.exporter_port}/metrics", timeout=10) as answer:
            return answer.read().decode()

    def _ask(self, path, **parameters):
        url = f"http://127.0.0.1:{self.port}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            with urllib.request.urlopen(url, timeout=10) as answer:
                return json.load(answer)["data"]
        except urllib.error.HTTPError as refused:
            if refused.code == 503:
                return None     # it is not ready yet
            raise AssertionError(f"{parameters}: {refused.read().decode()}") from None
        except OSError:
            return None     # it is not up yet

    def query(self, expression):
        """[(labels, value)] now."""
        data = self._ask("query", query=expression)
        return [(series["metric"], float(series["value"][1])) for series in data["result"]] if data else []

    def history(self, expression, start, end, step=1):
        """[(labels, [(time, value)])]."""
        data = self._ask("query_range", query=expression, start=start, end=end, step=step)
        return [(series["metric"], [(time, float(value)) for time, value in series["values"]]) for series in data["result"]]

    def firing(self):
        """{(alert, the kind of problem or None)}."""
        alerts = self._ask("alerts")["alerts"]
        return {(alert["labels"]["alertname"], alert["labels"].get("kind")) for alert in alerts if alert["state"] == "firing"}


class PrometheusAtSource(Prometheus):
    QUERIES = "postgres_exporter_source.yaml"


class PrometheusWithSqlExporter(Prometheus):
    def start(self):
        self.directory.mkdir()
        processes.own(self.directory)
        address = f"127.0.0.1:{self.exporter_port}"
        jobs = re.sub("postgres://[^']*", self.dsn, (FILES / "sql_exporter.yaml").read_text(encoding="utf-8"))
        (self.directory / "jobs.yaml").write_text(jobs.replace("15s", "1s"), encoding="utf-8")
        scrape = (FILES / "sql_exporter_scrape.yaml").read_text(encoding="utf-8").replace("localhost:9237", address)
        (self.directory / "prometheus.yaml").write_text(scrape + "global: {scrape_interval: 1s}", encoding="utf-8")
        self._run("exporter", ["prometheus-sql-exporter", f"-config.file={self.directory}/jobs.yaml", f"-web.listen-address={address}"])
        return self._run_prometheus()
