"""Compares full-text search with PostgreSQL's on real text: tokens, vectors, queries, matches, ranks and headlines."""
import random
import re
import sys
from collections import Counter
from pathlib import Path

from answers import Connection, rows_of
from psycopg.sql import Literal

DOCS = Path(__file__).resolve().parents[2] / 'docs'
PARAGRAPHS_PER_STATEMENT = 50
SHOWN_PER_CHECK = 5
# Over the columns `config`, `body`, `typed` (what a person would type), `search` (a query with operators), `bits` and `options`.
VECTOR = "setweight(to_tsvector(config, left(body, 60)), 'A') || to_tsvector(config, body)"
QUERY = 'to_tsquery(config, search)'
CHECKS = {
    'tokens': "(SELECT string_agg(tokid || ':' || token, '|' ORDER BY n) FROM ts_parse('default', body) WITH ORDINALITY t (tokid, token, n))",
    'to_tsvector': 'to_tsvector(config, body)',
    'to_tsvector of JSON': "jsonb_to_tsvector(config, jsonb_build_object(typed, string_to_array(body, '. '), 'n', bits), '\"all\"')",
    'to_tsquery': QUERY,
    'plainto_tsquery': 'plainto_tsquery(config, typed)',
    'phraseto_tsquery': 'phraseto_tsquery(config, typed)',
    'websearch_to_tsquery': 'websearch_to_tsquery(config, typed)',
    '@@': f'({VECTOR} @@ {QUERY}, {VECTOR} @@ websearch_to_tsquery(config, typed))',
    'ts_rank': f'ts_rank({VECTOR}, {QUERY}, bits)',
    'ts_rank_cd': f'ts_rank_cd({VECTOR}, {QUERY}, bits)',
    'ts_headline': f'ts_headline(config, body, {QUERY}, options)',
}
OPTIONS = ['', '', 'MinWords=4, MaxWords=9', 'MaxFragments=2, MinWords=3, MaxWords=8', 'MaxFragments=3', 'HighlightAll=true', 'ShortWord=5']


def any_search(dice: random.Random, words: list[str], depth: int) -> str:
    at, choice = dice.randrange(len(words)), dice.random()
    if choice < 0.15:
        return '(' + ' <-> '.join(words[at:at + 3]) + ')'
    if depth == 0 or choice < 0.35:
        return dice.choice([words[at], words[at], words[at] + ':A', words[at][:3] + ':*', 'unicorn'])
    if choice < 0.45:
        return '!' + any_search(dice, words, depth - 1)
    return f"({any_search(dice, words, depth - 1)} {dice.choice(['&', '&', '|', '<2>'])} {any_search(dice, words, depth - 1)})"


def row_for(dice: random.Random, body: str) -> str:
    pieces = body.split()
    start = dice.randrange(len(pieces))
    typed = ' '.join(dice.choice(['', '', '', '-', '"', 'or ']) + piece for piece in pieces[start:start + dice.randint(1, 6)])
    search = any_search(dice, re.findall(r'[^\W_]+', body) or ['none'], 2)
    values = [body, typed, search, dice.choice([0, dice.randrange(64)]), dice.choice(OPTIONS)]
    return ', '.join(Literal(value).as_string() for value in values)


def differences(distdb: Connection, postgres: Connection, rows: list[str], configurations: tuple[str, str]) -> list[tuple[str, str]]:
    """Each is the name of a check and a description."""
    values = ', '.join(f'({number}, {row})' for number, row in enumerate(rows))
    found, expected = (
        rows_of(server, f"""SELECT {', '.join(CHECKS.values())} FROM (VALUES {values}) p (number, body, typed, search, bits, options),
            (SELECT {Literal(configuration).as_string()}::regconfig AS config) c ORDER BY number""")
        for server, configuration in zip((distdb, postgres), configurations, strict=True))
    for answer in (found, expected):
        if answer[0][0] == b'error':
            raise RuntimeError(answer[0][1])
    return [(name, f'{row[:80]} … {row[-160:]}: {describe(own or b"", other or b"")}')
            for row, ours, theirs in zip(rows, found, expected, strict=True)
            for name, own, other in zip(CHECKS, ours, theirs, strict=True) if own != other]


def describe(found: bytes, expected: bytes) -> str:
    common = next((at for at, (own, other) in enumerate(zip(found, expected, strict=False)) if own != other), min(len(found), len(expected)))
    own, other = (text[max(common - 30, 0):common + 30].decode(errors='replace') for text in (found, expected))
    return f'{own!r} in place of {other!r}'


def check_text_search(distdb: Connection, postgres: Connection, files: list[Path], configuration: str, seed: int) -> tuple[int, int]:
    """Returns how many results were equal, and how many were not."""
    texts = (path.read_text(errors='replace').replace('\0', ' ') for path in files or sorted(DOCS.glob('*.md')))
    dice = random.Random(seed)
    rows = [row_for(dice, body) for text in texts for body in text.split('\n\n') if body.strip()]
    failed: Counter[str] = Counter()
    for start in range(0, len(rows), PARAGRAPHS_PER_STATEMENT):
        for name, problem in differences(distdb, postgres, rows[start:start + PARAGRAPHS_PER_STATEMENT], (configuration, configuration)):
            failed[name] += 1
            if failed[name] <= SHOWN_PER_CHECK:
                print(f'{name}: {problem}', file=sys.stderr)
    for name in CHECKS:
        print(f'{name}: {failed[name]} of {len(rows)} paragraphs differ')
    # The control: the comparison must notice another configuration.
    control = differences(distdb, postgres, [row_for(dice, 'The cats were running')], ('simple', 'english'))
    if 'to_tsvector' not in dict(control):
        raise RuntimeError('the control found no difference between two configurations')
    return len(rows) * len(CHECKS) - failed.total(), failed.total()
