"""Expands the rules of grammar.txt, which explains their notation, and keeps track of the objects that they create."""
import random
import re
from dataclasses import dataclass, field
from pathlib import Path

from .script import PARAMETER

TYPES = ('int', 'numeric', 'text', 'timestamp')
REFERENCE = re.compile(r'<([-+!]?)([a-z_]+)(?: ([+=])([a-z_,]*))?>')
CHOICE = re.compile(r'\{\{(?!\{)(.*?)\}\}')
# Below this depth, only alternatives that do not refer to their own rule are chosen.
RECURSION_DEPTH = 6
DEPTH_MAX = 14


@dataclass(frozen=True)
class Alternative:
    weight: float
    guards: frozenset[str]
    text: str


@dataclass(frozen=True)
class Object:
    kind: str
    number: int
    dependencies: tuple['Object', ...] = field(default=(), compare=False)

    def __str__(self) -> str:
        return f'{"differential_" if self.kind == "role" else ""}{self.kind}{self.number}'


class DeadEnd(Exception):
    """An alternative needs an object that does not exist, or nests too deeply."""


def read_rules() -> dict[str, list[Alternative]]:
    rules: dict[str, list[Alternative]] = {}
    text = re.sub(r'(?m)^ *#.*\n', '', Path(__file__).with_name('grammar.txt').read_text())
    for name, body in re.findall(r'(?m)^(\S+):\n((?:  .*\n)+)', re.sub(r'\n {4,}', ' ', text)):
        for weight, guards, line in re.findall(r'(?m)^  (?:([\d.]+)\* )?(?:\[(.*?)\] )?(.*)', body):
            for each in TYPES if '@' in name + line else ('',):
                alternative = Alternative(float(weight or 1), frozenset(guards.replace('@', each).split()), line.replace('@', each))
                rules.setdefault(name.replace('@', each), []).append(alternative)
    references = {it[:2] for rule in rules.values() for alternative in rule for it in REFERENCE.findall(alternative.text)}
    if unknown := {name for _, name in references if name not in rules and ('+', name) not in references}:
        raise ValueError(f'grammar.txt neither defines nor creates {sorted(unknown)}')
    return rules


RULES = read_rules()


class Grammar:
    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        # Swarm testing: each script favours other alternatives, so that rare ones meet more often than with fixed weights.
        self.weights = {it: it.weight * rng.choice((0.1, 1, 1, 4)) for rule in RULES.values() for it in rule}
        # What exists if all statements succeed. Where one does not, later ones test errors.
        self.objects: list[Object] = []
        self.count = 0
        # The objects that the current statement names, each with the sign of its reference.
        self.named: list[tuple[str, Object]] = []

    def statement(self, rule: str) -> str:
        self.named = []
        sql = re.sub(' +', ' ', self.expand(rule, frozenset(('tables', 'settings')), 0)).strip()
        used = tuple(it for sign, it in self.named if not sign)
        dropped = {it for sign, it in self.named if sign == '-'}
        for it in self.objects:
            if dropped.intersection(it.dependencies):
                dropped.add(it)
        self.objects = [it for it in self.objects if it not in dropped]
        self.objects += [Object(it.kind, it.number, used) for sign, it in self.named if sign == '+']
        return sql if re.match('SELECT|INSERT|UPDATE|DELETE|MERGE|WITH', sql) else PARAMETER.sub(r'\1', sql)

    def expand(self, rule: str, flags: frozenset[str], depth: int) -> str:
        alternatives = [it for it in RULES[rule] if it.guards <= flags and (depth < RECURSION_DEPTH or f'<{rule}>' not in it.text)]
        named = len(self.named)
        while alternatives and depth < DEPTH_MAX:
            chosen, = self.rng.choices(alternatives, [self.weights[it] for it in alternatives])
            try:
                return self.substitute(chosen.text, flags, depth)
            except DeadEnd:
                alternatives.remove(chosen)
                del self.named[named:]
        raise DeadEnd(rule)

    def substitute(self, text: str, flags: frozenset[str], depth: int) -> str:
        bound: dict[str, Object] = {}

        def resolve(reference: re.Match[str]) -> str:
            sign, name, operator, listed = reference.groups('')
            if name in RULES:
                return self.expand(name, frozenset(listed.split(',')) | (frozenset() if operator == '=' else flags), depth + 1)
            if sign or name not in bound:
                bound[name] = self.choose(sign, name)
                self.named.append((sign, bound[name]))
                for it in bound[name].dependencies:
                    bound.setdefault(it.kind, it)
            return str(bound[name])

        return REFERENCE.sub(resolve, CHOICE.sub(lambda it: self.rng.choice(it[1].split('|')), text))

    def choose(self, sign: str, kind: str) -> Object:
        if sign == '+':
            self.count += 1
            return Object(kind, self.count)
        limit = min((it.number for earlier, it in self.named if earlier == '!'), default=self.count + 1)
        if not (candidates := [it for it in self.objects if it.kind == kind and it.number < limit]):
            raise DeadEnd(kind)
        # Statements meet each other only if most of them name the same object.
        return candidates[-1] if self.rng.random() < 0.6 else self.rng.choice(candidates)
