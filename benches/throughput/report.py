"""Prints the results as a Markdown table."""

from collections.abc import Iterable
from statistics import median

from clients import Sample

# Ends the name of a server that runs the binary of --before.
BEFORE = " before"
# The peer of three nodes.
REPLICATED = "PostgreSQL with standbys"
HEAD = """\
| Workload | Server | Per second | p99, ms | CPU per operation, µs | Times the peer | Times before |
| --- | --- | --- | --- | --- | --- | --- |"""


def figure(values: Iterable[float | None]) -> str:
    known = [value for value in values if value is not None]
    if not known:
        return ""
    middle = median(known)
    return f"{middle:,.0f}" if middle >= 100 else f"{middle:.3g}"


def ratio(turns: list[Sample], others: list[Sample]) -> str:
    """The median of the ratios of single turns, and their range."""
    ratios = [own.rate / other.rate for own, other in zip(turns, others, strict=False) if other.rate]
    return f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})" if ratios else ""


def lines(title: str, results: dict[str, list[Sample]]) -> str:
    """The first server is the peer, except that three nodes have a replicated one if it ran. One without turns has failed."""
    peer, rows = next(iter(results)), []
    for name, turns in results.items():
        rate = figure(turn.rate for turn in turns) or "failed"
        figures = [rate, figure(turn.p99_ms for turn in turns), figure(turn.cpu_us for turn in turns)]
        others = results.get(REPLICATED if name.startswith("three") else peer, results[peer])
        ratios = ["" if name == peer else ratio(turns, others), ratio(turns, results.get(name + BEFORE, []))]
        rows.append("| " + " | ".join([title if name == peer else "", name, *figures, *ratios]) + " |")
    return "\n".join(rows)
