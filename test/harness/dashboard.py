"""The dashboard of monitoring/: its panels, and a drawing of them where Grafana has them."""

import json
import re

import matplotlib
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, MultipleLocator

from harness.prometheus import FILES, hurry

STYLE = {"font.size": 8, "axes.titlesize": 9, "axes.titleweight": "bold", "axes.titlelocation": "left", "lines.linewidth": 1.3}
UNITS = {"short": "", "s": "s", "decbytes": "B"}    # Grafana's names for them
SEVERITIES = {"degraded": "orange", "failing": "red"}
RELAY_PANELS = 9    # the picture shows only these
SHADES = ("tab:gray", "tab:cyan", "tab:purple")     # of the chapters


def panels():
    """With queries for all databases, and at the speed of Prometheus here."""
    dashboard = json.loads((FILES / "dashboard.json").read_text(encoding="utf-8"))
    for panel in dashboard["panels"]:
        for target in panel["targets"]:
            target["expr"] = hurry(target["expr"].replace("$database", ".*"))
    return dashboard["panels"]


def draw(prometheus, began, ended, chapters, path):
    """chapters: [(from, to, title)], shaded in every panel."""
    matplotlib.rcParams.update(STYLE)
    figure = Figure(figsize=(12, 10))
    for panel in panels()[:RELAY_PANELS]:
        series = [(labels, target["legendFormat"], [(moment - began, value) for moment, value in points])
                  for target in panel["targets"] for labels, points in prometheus.history(target["expr"], began, ended)]
        assert series, f"the panel {panel['title']} is empty"
        axes = figure.add_axes(place(**panel["gridPos"]), title=panel["title"])
        KINDS[panel["type"]](axes, panel["fieldConfig"]["defaults"], series)
        axes.set_xlim(0, ended - began)
        axes.xaxis.set_major_locator(MultipleLocator(30))
        axes.xaxis.set_major_formatter(EngFormatter("s"))
        shades = [axes.axvspan(since - began, until - began, color=shade, alpha=0.15, linewidth=0, zorder=0, label=title)
                  for (since, until, title), shade in zip(chapters, SHADES)]
    figure.legend(handles=shades, loc="lower center", ncol=len(chapters))
    figure.savefig(path, dpi=100)


def place(x, y, w, h):
    """Of a panel's axes in the picture, with room for what is written around them, and a row for the names of the chapters."""
    columns, rows = 24, 30
    return (x + 1.6) / columns, 1 - (y + h - 0.8) / rows, (w - 2) / columns, (h - 1.8) / rows


def draw_lines(axes, field, series):
    custom = field.get("custom", {})
    for labels, legend, points in series:
        axes.plot(*zip(*points), label=re.sub(r"{{(\w+)}}", r"{\1}", legend).format(**labels))
    axes.set_yscale(custom.get("scaleDistribution", {}).get("type", "linear"))
    axes.set_ylim(bottom=field.get("min"))
    axes.set_ylabel(custom.get("axisLabel", ""))
    axes.yaxis.set_major_formatter(EngFormatter(UNITS[field["unit"]]))
    axes.grid(alpha=0.3)
    axes.legend()


def draw_state(axes, field, series):
    """A row for each state, with a bar while it lasts."""
    (_, _, points), = series
    draw_bars(axes, {state["text"]: [(moment, state["color"]) for moment, value in points if value == float(number)]
                     for number, state in field["mappings"][0]["options"].items()})


def draw_problems(axes, _, series):
    """A row for each problem, with a bar while there is one."""
    rows = {}
    for labels, _, points in series:
        rows.setdefault(labels["kind"], []).extend((moment, SEVERITIES[labels["severity"]]) for moment, _ in points)
    draw_bars(axes, rows)


def draw_bars(axes, rows):
    """rows: {name: [(moment, color)]}, a moment each second."""
    for row, moments in enumerate(rows.values()):
        axes.broken_barh([(moment, 1) for moment, _ in moments], (row - 0.35, 0.7),
                         facecolors=[f"tab:{color}" for _, color in moments], antialiased=False)
    axes.set_yticks(range(len(rows)), rows)
    axes.set_ylim(-0.6, len(rows) - 0.4)


KINDS = {"timeseries": draw_lines, "stat": draw_state, "table": draw_problems}
