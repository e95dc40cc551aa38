"""Reads callgrind's output, and sums it up for one operation."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cache
from typing import TypeVar

# From 8 KiB on glibc copies with `rep movsb`, which valgrind counts once for each byte. The count of the driver's reads would then
# depend on whether a batch's reply happens to reach that size.
COMMAND = ["env", f"GLIBC_TUNABLES=glibc.cpu.x86_rep_movsb_threshold={1 << 30}"]
COMMAND += ["valgrind", "-q", "--tool=callgrind", "--dump-instr=yes", "--dump-line=no"]
COMMAND += ["--compress-pos=no", "--compress-strings=no"]
ALLOCATES = re.compile(r"mi_((malloc|zalloc|realloc)(_aligned)?|w[mz]alloc_small)$")
COPIES = re.compile("_*mem(cpy|move)")
# A call graph leaves out what costs an operation fewer instructions.
SHOWN_MIN = 20

Key = TypeVar("Key")


@dataclass
class Profile:
    # Instructions by function, without its callees, and by object file and address.
    own: Counter[str] = field(default_factory=Counter)
    addresses: Counter[tuple[str, int]] = field(default_factory=Counter)
    # By caller and callee: the calls, and all instructions within them.
    calls: Counter[tuple[str, str]] = field(default_factory=Counter)
    within: Counter[tuple[str, str]] = field(default_factory=Counter)
    # How long it was recorded.
    seconds: float = 0.0

    @staticmethod
    def parse(text: Iterable[str], seconds: float = 0.0) -> "Profile":
        profile, lines = Profile(seconds=seconds), iter(text)
        current: dict[str, str] = {}
        for line in lines:
            if line.startswith("0x"):
                address, cost = line.split()[:2]
                profile.own[current["fn"]] += int(cost)
                profile.addresses[current["ob"], int(address, 16)] += int(cost)
            elif line.startswith("calls="):
                edge = current["fn"], current["cfn"]
                profile.calls[edge] += int(line.removeprefix("calls=").split()[0])
                profile.within[edge] += sum(map(int, next(lines).split()[1:2]))
            elif "=" in line:
                key, value = line.split("=", 1)
                current[key] = plain_name(value) if key in ("fn", "cfn") else value
        return profile

    def subtract(self, other: "Profile") -> None:
        self.own.subtract(other.own)
        self.addresses.subtract(other.addresses)
        self.calls.subtract(other.calls)
        self.within.subtract(other.within)

    def subtract_idle(self, idle: "Profile") -> None:
        """Takes out what an idle node does in the same time."""
        share = self.seconds / idle.seconds

        def scaled(counts: Counter[Key]) -> Counter[Key]:
            return Counter({key: round(count * share) for key, count in counts.items()})

        self.subtract(Profile(scaled(idle.own), scaled(idle.addresses), scaled(idle.calls), scaled(idle.within)))

    def calls_of(self, callees: re.Pattern[str]) -> int:
        return sum(count for (_, callee), count in self.calls.items() if callees.match(callee))

    def instructions_in(self, callees: re.Pattern[str]) -> int:
        """All within functions that do not call each other."""
        return sum(count for (_, callee), count in self.within.items() if callees.search(callee))

    def hot_kib(self, operations: int) -> int:
        """The code, in cache lines, that at least every fourth operation runs."""
        lines = {(file, address >> 6) for (file, address), count in self.addresses.items() if count >= operations / 4}
        return len(lines) // 16

    def by_layer(self) -> Counter[str]:
        layers: Counter[str] = Counter()
        for function, count in self.own.items():
            layers[layer(function)] += count
        return layers

    def call_graph(self, operations: int) -> Iterator[str]:
        """Each function with its total and its own instructions, followed by its callees."""
        totals, callees = self.own.copy(), defaultdict(list)
        for (caller, callee), count in self.within.most_common():
            if caller != callee:
                totals[caller] += count
            if count >= SHOWN_MIN * operations:
                callees[caller].append(callee)
        for function, total in totals.most_common():
            if total >= 5 * SHOWN_MIN * operations:
                yield f"{total / operations:.0f} (own {self.own[function] / operations:.0f}) {short(function)}"
                for callee in callees[function]:
                    cost, calls = (counts[function, callee] / operations for counts in (self.within, self.calls))
                    yield f"    {cost:.0f} in {calls:.1f} calls of {short(callee)}"


@cache
def plain_name(symbol: str) -> str:
    """Leaves out type arguments, so that a library's function is not taken for that of the type which it is applied to."""
    # The suffix is the depth of a recursion.
    symbol = re.sub(r"\{closure#\d+\}", "{{closure}}", re.sub(r"'\d+$", "", symbol))
    # The text so far, and that within each open bracket.
    levels = [""]
    for piece in re.split(r"(<|(?<!-)>)", symbol):
        if piece == "<":
            levels.append("")
        elif piece != ">" or len(levels) == 1:
            levels[-1] += piece
        else:
            inner = levels.pop()
            if re.search(r"[\w:]$", levels[-1]):
                levels[-1] = levels[-1].removesuffix("::")
            else:
                levels[-1] += f"<{inner}>" if " as " in inner else inner
    return "<".join(levels)


def short(function: str) -> str:
    return re.sub(r"distdb(_\w+)?::|::\{\{closure\}\}", "", function)[:140]


def layer(function: str) -> str:
    if found := re.search(r"distdb(?:_\w+)?::(\w+)|(sqlparser|glommio|flume|quinn|prost|lz4)", function):
        return found[1] or found[2]
    if re.match(r"_?mi_|.*__rust_\w*alloc", function):
        return "allocator"
    return "memcpy" if re.match("_*mem", function) else "other"
