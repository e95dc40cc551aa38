#!/usr/bin/env python3
"""Plots the instructions of statements against the cores of a node, from the file of `instructions.py --json`. It needs matplotlib."""

import argparse
import json
from pathlib import Path

from matplotlib.axes import Axes
from matplotlib.figure import Figure

TITLES = {
    "read": "Read by key",
    "by-unique": "Read by unique index",
    "by-index": "5 adjacent rows by index",
    "scattered": "5 scattered rows by index",
    "ordered": "20 rows in order",
    "tpcb": "TPC-B",
}
# The label and the format of each line.
LINES = {"hashed": ("hash tables", "C1s-"), "spread": ("auto tables, spread", "C0o-"), "small": ("auto tables, small", "C2^-")}


def plot(axes: Axes, title: str, by_tables: dict[str, dict[str, float]]) -> None:
    for tables, counts in sorted(by_tables.items()):
        label, style = LINES[tables]
        cores = sorted(map(int, counts))
        axes.plot(cores, [counts[str(it)] / 1000 for it in cores], style, label=label, markersize=4)
    axes.set_title(title, fontsize="medium")
    axes.set_xticks(sorted({int(cores) for counts in by_tables.values() for cores in counts}))
    axes.set_ylim(0, axes.get_ylim()[1] * 1.05)
    axes.grid(alpha=0.3)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("counts", type=Path)
    parser.add_argument("image", type=Path, help="such as docs/costs.png")
    options = parser.parse_args()
    try:
        counts = json.loads(options.counts.read_text())
    except (OSError, ValueError) as error:
        parser.error(f"cannot read {options.counts}: {error}")
    if missing := [name for name in TITLES if name not in counts]:
        parser.error(f"count these first: instructions.py --json {options.counts} --only {' '.join(missing)}")
    figure = Figure(figsize=(9, 5.5), layout="constrained")
    for axes, (name, title) in zip(figure.subplots(2, 3).flat, TITLES.items(), strict=True):
        plot(axes, title, counts[name])
    figure.supxlabel("Cores of the node", fontsize="medium")
    figure.supylabel("Thousands of instructions, over all cores", fontsize="medium")
    figure.legend(*figure.axes[0].get_legend_handles_labels(), loc="outside upper center", ncols=len(LINES), frameon=False)
    figure.savefig(options.image, dpi=100)


if __name__ == "__main__":
    main()
