"""Compares the text of every type with that of PostgreSQL 18, on seeded random values of all magnitudes.

`distdb replicate` and change streams carry values as text, and compare tables by it. SEED and VALUES change the sample.
"""

import logging
import os
import struct
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from random import Random

import psycopg
from servers import Row, Servers, main

SEED = int(os.environ.get("SEED", "1"))
VALUES = int(os.environ.get("VALUES", "100"))
FIXTURE = Path(__file__).resolve().parents[1] / "formats/2-old-floats.tar.xz"
DAY = 86_400_000_000

Connection = psycopg.Connection[Row]
# Bytes are the binary form of a value, so that both servers hold the same bits. A string is its text.
Generator = Callable[[Random], bytes | str]

DEFINITIONS = """
    CREATE EXTENSION citext;
    CREATE TYPE mood AS ENUM ('', 'sad', 'NULL', 'so, "so"', 'é\\');
    CREATE TYPE pair AS (x real, s text, days date[]);
    CREATE DOMAIN weight AS float8;
    CREATE SCHEMA "Odd one";
    CREATE TABLE "Odd one"."select" (id int);
    CREATE FUNCTION "Odd one".f(real, text[]) RETURNS int LANGUAGE sql AS 'SELECT 1';
    CREATE ROLE "Odd one"
"""


def magnitude(random: Random, low: int, high: int) -> int:
    """An integer within the bounds, whose number of bits is evenly distributed. Some are round, and some are the bounds."""
    number = random.getrandbits(random.randint(0, max(-low, high).bit_length() + 1))
    number -= number % random.choice([1, 1, 1, 10, 1000, 10**6, 60 * 10**6, 3600 * 10**6] if number > 10**10 else [1])
    return min(max(number * random.choice([1, -1] if low < 0 else [1]), low), high)


def integer(layout: str, low: int, high: int, *special: int) -> Generator:
    def generate(random: Random) -> bytes:
        is_special = special and random.random() < 0.03
        return struct.pack(layout, random.choice(special) if is_special else magnitude(random, low, high))

    return generate


def floats(code: str, width: int, fraction: int) -> Generator:
    bias = (1 << width - fraction - 2) - 1

    def generate(random: Random) -> bytes:
        exponent, mantissa = random.randrange(2 * bias + 1), random.getrandbits(fraction)
        match random.randrange(8):
            case 0 | 1:
                # Here the midpoint between two floats can be a short decimal number.
                exponent = bias + fraction + random.randint(-3, random.choice([8, fraction * 3 // 2]))
            case 2:
                exponent = bias + random.randint(-20, fraction)
                mantissa &= -1 << random.randint(0, fraction)
            case 3:
                mantissa = random.choice([0, 1, (1 << fraction) - 1])
            case 4 | 5:
                digits = random.randrange(10 ** random.randint(1, 7))
                return struct.pack(code, float(f"{digits}e{random.randint(-12, 30)}"))
            case 6 if random.random() < 0.1:
                return struct.pack(code, float(random.choice(["nan", "inf", "-inf", "0", "-0"])))
        return (random.getrandbits(1) << width - 1 | exponent << fraction | mantissa).to_bytes(width // 8)

    return generate


def digits(random: Random, most: int) -> str:
    return "".join(random.choices("00123456789", k=random.randint(1, random.choice([2, most]))))


def decimal(random: Random) -> str:
    whole = random.choice(["", "-"]) + str(int(digits(random, 45)))
    fraction = random.choice(["", "." + digits(random, 45)])
    return whole + fraction + random.choice(["", "", f"e{random.randint(-200, 200)}"])


def numeric(random: Random) -> str:
    return random.choice(["NaN", "Infinity", "-Infinity"]) if random.random() < 0.03 else decimal(random)


def text(random: Random, longest: int = 8) -> str:
    pieces = [*"aZ09 \t\n\r\x0b\x0c\x01\x08\x1f\x7f\"'\\/,.:(){}[]&|!éß\u00a0\u0085\u2028漢😀", "NULL", "null", "\\N", "\\."]
    return "".join(random.choices(pieces, k=random.randint(0, longest)))[:longest]


def quoted(value: str, quote: str = '"') -> str:
    return quote + value.replace("\\", "\\\\").replace(quote, "\\" + quote) + quote


def json_string(random: Random) -> str:
    def escaped(character: str) -> str:
        if character >= " " and character not in '"\\' and random.random() < 0.8:
            return character
        return "".join(f"\\u{unit:04x}" for (unit,) in struct.iter_unpack(">H", character.encode("utf-16-be")))

    return '"' + "".join(map(escaped, text(random, 4))) + '"'


def document(random: Random, depth: int = 3) -> str:
    count, comma = random.randrange(4), random.choice([",", " ,\n"])
    match random.randrange(5 if depth else 3):
        case 0:
            return decimal(random)
        case 1:
            return json_string(random)
        case 2:
            return random.choice(["true", "false", "null", "-0", "-0.0", "1E+2", "0e5"])
        case 3:
            return "[" + comma.join(document(random, depth - 1) for _ in range(count)) + "]"
    return "{" + comma.join(f"{json_string(random)}:{document(random, depth - 1)}" for _ in range(count)) + "}"


def path(random: Random, depth: int = 2, root: str = "$") -> str:
    steps = [".a", ".*", "[*]", "[0,2 to last]", ".**", ".**{1 to 2}", ".size()", ".double()", ".decimal(4,2)"]
    steps += ["." + json_string(random), '.datetime("HH24")', ".time_tz(2)"]
    if depth and random.random() < 0.3:
        return f"({path(random, depth - 1, root)} {random.choice('+-*/%')} {path(random, depth - 1, root)})"
    if depth:
        left, right = path(random, depth - 1, "@"), path(random, depth - 1, "@")
        tests = [f"{left}<>{right}", f"exists({left})", f"!({left}>={right})", f'{left} starts with "a"']
        tests += [f'{left} like_regex "^a" flag "si"', f"({left}=={right}) is unknown"]
        steps += ["?(" + random.choice(["&&", "||"]).join(random.sample(tests, random.randint(1, 3))) + ")"] * 4
    start = random.choice([root, root, "$x", f"({decimal(random)})", json_string(random), "null"])
    return start + "".join(random.choices(steps, k=random.randrange(3)))


def lexeme(random: Random) -> str:
    return quoted(text(random, 4) or "a", "'")


def tsvector(random: Random) -> str:
    def position() -> str:
        # If the last position, 16383, is given twice, the weight that PostgreSQL keeps depends on an unstable sort.
        return f"{magnitude(random, 1, 16382)}{random.choice(['', '', 'A', 'b', 'C', 'D'])}"

    def entry() -> str:
        return lexeme(random) + random.choice(["", ":" + ",".join(position() for _ in range(random.randint(1, 4)))])

    return " ".join(entry() for _ in range(random.randrange(5)))


def tsquery(random: Random, depth: int = 3) -> str:
    negation = random.choice(["", "", "", "!", "!!"])
    if depth == 0 or random.random() < 0.3:
        return negation + lexeme(random) + random.choice(["", "", ":*", ":ab", ":D*"])
    operator = random.choice(["&", "|", "<->", f"<{magnitude(random, 0, 16384)}>"])
    return f"{negation}({tsquery(random, depth - 1)} {operator} {tsquery(random, depth - 1)})"


def address(is_network: bool) -> Generator:
    def generate(random: Random) -> bytes:
        groups = [random.choice([0, 0, 0, 0xFFFF, magnitude(random, 0, 0xFFFF)]) for _ in range(random.choice([2, 8]))]
        if len(groups) == 8 and random.random() < 0.3:
            groups[:5] = [0] * 5
        size, number = 2 * len(groups), int.from_bytes(struct.pack(f">{len(groups)}H", *groups))
        bits = random.choice([8 * size, random.randint(0, 8 * size)])
        number &= -1 << (8 * size - bits if is_network else 0)
        return bytes([2 if size == 4 else 3, bits, is_network, size]) + number.to_bytes(size)

    return generate


def interval(random: Random) -> bytes:
    parts = [random.choice([0, 1, 1]) * magnitude(random, 1 - 2**bits, 2**bits - 2) for bits in (63, 31, 31)]
    return struct.pack(">qii", *parts)


def timetz(random: Random) -> bytes:
    unit = random.choice([1, 60, 3600])
    return struct.pack(">qi", magnitude(random, 0, DAY), random.randint(-(57599 // unit), 57599 // unit) * unit)


def array(element: Callable[[Random], str]) -> Generator:
    def generate(random: Random) -> str:
        def nested(lengths: list[int]) -> str:
            if not lengths:
                return "NULL" if random.random() < 0.1 else quoted(element(random))
            return "{" + ",".join(nested(lengths[1:]) for _ in range(lengths[0])) + "}"

        lengths = [random.randint(1, 3) for _ in range(random.randrange(4))]
        lows = [random.choice([1, 1, magnitude(random, -(10**9), 10**9)]) for _ in lengths]
        bounds = "".join(f"[{low}:{low + length - 1}]" for low, length in zip(lows, lengths, strict=True))
        return f"{bounds}={nested(lengths)}" if lengths else "{}"

    return generate


def one_of(*texts: str) -> Generator:
    return lambda random: random.choice(texts)


def vector(low: int, high: int) -> Generator:
    return lambda random: " ".join(str(magnitude(random, low, high)) for _ in range(random.randint(1, 4)))


def real_text(random: Random) -> str:
    return str(magnitude(random, -(10**12), 10**12))


def pair(random: Random) -> str:
    days = random.choice(["", "{}", "{0001-02-03 BC}"])
    return f"({real_text(random)},{quoted(text(random))},{days})"


MOMENT = integer(">q", -211813488000000000, 9223371331199999999, 2**63 - 1, -(2**63))
UNSIGNED = integer(">I", 0, 2**32 - 1)
GENERATORS: dict[str, Generator] = {
    "bool": one_of("t", "f"),
    "int2": integer(">h", -(2**15), 2**15 - 1),
    "int4": integer(">i", -(2**31), 2**31 - 1),
    "int8": integer(">q", -(2**63), 2**63 - 1),
    "float4": floats(">f", 32, 23),
    "float8": floats(">d", 64, 52),
    "weight": floats(">d", 64, 52),
    "numeric": numeric,
    "numeric(18,4)": lambda random: f"{magnitude(random, -(10**19), 10**19)}e-6",
    "numeric(30,-3)": lambda random: str(magnitude(random, -(10**30), 10**30)),
    "text": text,
    "varchar(8)": text,
    "bpchar(8)": text,
    "citext": text,
    "refcursor": text,
    "name": lambda random: text(random, 60),
    '"char"': lambda random: random.randbytes(1),
    "bytea": lambda random: random.randbytes(random.randrange(9)),
    "date": integer(">i", -2451545, 2145031948, 2**31 - 1, -(2**31)),
    "time": integer(">q", 0, DAY),
    "time(2)": integer(">q", 0, DAY),
    "timetz": timetz,
    "timestamp": MOMENT,
    "timestamp(3)": integer(">q", -(10**17), 10**18),
    "timestamptz": MOMENT,
    "interval": interval,
    "uuid": lambda random: random.randbytes(16),
    "json": document,
    "jsonb": document,
    "jsonpath": lambda random: random.choice(["", "strict ", "lax "]) + path(random),
    "oid": UNSIGNED,
    "xid": UNSIGNED,
    "cid": UNSIGNED,
    "tid": lambda random: struct.pack(">IH", magnitude(random, 0, 2**32 - 1), magnitude(random, 0, 2**16 - 1)),
    "pg_lsn": integer(">Q", 0, 2**64 - 1),
    "inet": address(is_network=False),
    "cidr": address(is_network=True),
    "macaddr": lambda random: random.randbytes(6),
    "macaddr8": lambda random: random.randbytes(8),
    "bit(11)": lambda random: f"{random.getrandbits(11):011b}",
    "varbit": lambda random: "".join(random.choices("01", k=random.randrange(70))),
    "tsvector": tsvector,
    "tsquery": tsquery,
    "int2vector": vector(-(2**15), 2**15 - 1),
    "oidvector": vector(0, 2**32 - 1),
    "mood": one_of("", "sad", "NULL", 'so, "so"', "é\\"),
    "pair": pair,
    "text[]": array(text),
    "float4[]": array(real_text),
    "numeric[]": array(numeric),
    "jsonb[]": array(document),
}
# Their binary form has oids, which differ between servers.
NAMES: dict[str, Generator] = {
    "regclass": one_of("-", "4000000000", "pg_class", '"Odd one"."select"', "information_schema.tables"),
    "regtype": one_of("-", "4000000000", "int4", "_float8", "timetz", "bpchar", '"char"', "mood[]", "bit", "int2vector"),
    "regproc": one_of("-", "4000000000", "pi", '"Odd one".f'),
    "regprocedure": one_of("-", "4000000000", "pi()", "abs(int4)", '"Odd one".f(float4, _text)'),
    "regnamespace": one_of("-", "4000000000", "public", '"Odd one"'),
    "regrole": one_of("-", "4000000000", "pg_monitor", '"Odd one"'),
    "regoper": one_of("0", "4000000000", "||/"),
    "regoperator": one_of("0", "4000000000", "+(int4, int4)"),
    "regcollation": one_of("-", "4000000000", '"C"', '"default"'),
    "regconfig": one_of("-", "4000000000", "english", "pg_catalog.simple"),
    "regdictionary": one_of("-", "4000000000", "english_stem", "simple"),
    "aclitem": one_of("=r/pg_monitor", '"Odd one"=ar*wdDxtm/pg_monitor'),
}
# No client can make a value of it.
WITHOUT_INPUT = {"pg_node_tree"}
# The differences that docs/types.md lists. The first types keep the text that they were given, so they get only PostgreSQL's.
AS_WRITTEN = {"jsonpath", "aclitem"}
UNLIKE = {"int2vector": "ARRAY[v, v]", "oidvector": "ARRAY[v, v]"} | dict.fromkeys(NAMES.keys() - AS_WRITTEN, "ROW(v, 1)")

FORMS = ["v", "v::text", "v::varchar", "ARRAY[v, v]", "ROW(v, 1)", "to_json(v)", "to_jsonb(v)", "format('%s %L', v, v)"]
FORMS += ["concat(v)", "json_build_array(v)", "jsonb_build_object('k', v)"]
DATE_STYLES = [f"DateStyle = '{it}'" for it in ["SQL, MDY", "SQL, DMY", "Postgres, MDY", "Postgres, DMY", "German"]]
ZONES = [f"TimeZone = '{it}'" for it in ["America/St_Johns", "Australia/Lord_Howe", "Africa/Monrovia", "-3.5"]]
FLOAT_DIGITS = [f"extra_float_digits = {it}" for it in [3, 0, -3, -15]]
SETTINGS = {
    "float4": FLOAT_DIGITS,
    "float8": FLOAT_DIGITS,
    "float4[]": FLOAT_DIGITS[1:2],
    "pair": FLOAT_DIGITS[1:2] + DATE_STYLES[:1],
    "bytea": ["bytea_output = escape"],
    "date": DATE_STYLES,
    "timestamp": DATE_STYLES,
    "timestamptz": DATE_STYLES + ZONES + [f"{DATE_STYLES[0]}; SET {zone}" for zone in ZONES],
    "interval": [f"IntervalStyle = {it}" for it in ["postgres_verbose", "sql_standard", "iso_8601"]],
}


def copied(connection: Connection, query: str, form: str = "text") -> bytes:
    with connection.cursor().copy(f"COPY ({query}) TO STDOUT (FORMAT {form})".encode()) as copy:
        return b"".join(copy)


def load(connection: Connection, data: bytes, form: str) -> None:
    connection.execute("DELETE FROM sample")
    with connection.cursor().copy(f"COPY sample FROM STDIN (FORMAT {form})".encode()) as copy:
        copy.write(data)


def as_copy(values: list[bytes | str]) -> tuple[bytes, str]:
    """The data and the format of a COPY that loads the values."""
    if fields := [value.replace('"', '""') for value in values if isinstance(value, str)]:
        return "".join(f'{number},"{field}"\n' for number, field in enumerate(fields)).encode(), "csv"
    binary = (value for value in values if isinstance(value, bytes))
    tuples = (struct.pack(">hiii", 2, 4, number, len(value)) + value for number, value in enumerate(binary))
    return b"PGCOPY\n\xff\r\n\0" + bytes(8) + b"".join(tuples) + b"\xff\xff", "binary"


def texts(connection: Connection, form: str) -> list[bytes | None]:
    """The text of each row as the server sends it, or the error."""
    try:
        if form.startswith("COPY"):
            return [*copied(connection, "SELECT v FROM sample ORDER BY id", form.split()[1]).split(b"\n")]
        result = connection.execute(f"SELECT {form} FROM sample ORDER BY id".encode()).pgresult
    except psycopg.Error as error:
        return [f"{error.sqlstate}: {error}".encode()]
    assert result is not None and result.ntuples > 0
    return [result.get_value(row, 0) for row in range(result.ntuples)]


def differences(postgres: Connection, distdb: Connection, forms: Iterable[str], label: str) -> Iterator[str]:
    for form in forms:
        expected, got = texts(postgres, form), texts(distdb, form)
        assert len(expected) > 1, f"{label}, {form}: PostgreSQL fails with {expected}"
        if wrong := [(one, other) for one, other in zip(expected, got, strict=False) if one != other]:
            one, other = min(wrong, key=lambda pair: len(pair[0] or b""))
            yield f"{label}, {form}: {len(wrong)} differ, such as {other!r} for {one!r}"
        elif len(expected) != len(got):
            yield f"{label}, {form}: {len(got)} rows for {len(expected)}"


def execute(statements: str, *connections: Connection) -> None:
    for connection in connections:
        connection.execute(statements.encode())


def compare_type(postgres: Connection, distdb: Connection, name: str, generate: Generator) -> Iterator[str]:
    random = Random(f"{SEED} {name}")
    data, form = as_copy([generate(random) for _ in range(VALUES * (10 if name in ("float4", "float8") else 1))])
    execute(f"DROP TABLE IF EXISTS sample; CREATE TABLE sample (id int PRIMARY KEY, v {name})", postgres, distdb)
    load(postgres, data, form)
    # distdb must read what PostgreSQL writes, and what PostgreSQL was given.
    inputs = [(copied(postgres, "TABLE sample", it), it) for it in (["text"] if name in NAMES else ["text", "binary"])]
    if name not in AS_WRITTEN:
        inputs.append((data, form))
    for data, form in inputs:
        try:
            load(distdb, data, form)
        except psycopg.Error as error:
            yield f"{name}, read as {form}: {error}"
            return
        yield from differences(postgres, distdb, ["v"], f"{name}, read as {form}")
    forms = [it for it in [*FORMS[1:], "COPY text", "COPY csv"] if it != UNLIKE.get(name)]
    yield from differences(postgres, distdb, forms, name)
    for setting in SETTINGS.get(name, []):
        execute(f"SET {setting}", postgres, distdb)
        yield from differences(postgres, distdb, FORMS, f"{name} with {setting}")
        execute("RESET ALL", postgres, distdb)


def every_type_has_the_text_of_postgresql(servers: Servers) -> None:
    with servers.postgres().connect() as postgres, servers.node().connect() as distdb:
        execute(DEFINITIONS, postgres, distdb)
        generators = GENERATORS | NAMES
        base_types = distdb.execute("SELECT typname FROM pg_type WHERE typtype = 'b' AND typname NOT LIKE '\\_%'")
        covered = {name.partition("(")[0].strip('"') for name in generators} | WITHOUT_INPUT
        missing = {name for (name,) in base_types} - covered
        assert not missing, f"no generator for {missing}"
        found = [it for name, generate in generators.items() for it in compare_type(postgres, distdb, name, generate)]
        assert not found, "\n".join(found)

        # The control: the comparison must notice a server that leaves out the last digits of floats.
        distdb.execute("SET extra_float_digits = 0")
        assert any("differ" in it for it in compare_type(postgres, distdb, "weight", GENERATORS["weight"]))


def an_infinite_interval_is_refused_in_both_formats(servers: Servers) -> None:
    with servers.node().connect() as distdb:
        distdb.execute("CREATE TABLE sample (id int, v interval)")
        infinities: list[bytes | str] = ["infinity", "-infinity", struct.pack(">qii", 2**63 - 1, 2**31 - 1, 2**31 - 1)]
        for value in [*infinities, struct.pack(">qii", -(2**63), -(2**31), -(2**31))]:
            try:
                load(distdb, *as_copy([value]))
            except psycopg.errors.FeatureNotSupported:
                continue
            raise AssertionError(f"{value!r} was stored as {texts(distdb, 'v')}")


def indexes_with_the_floats_of_release_0_4_are_rebuilt(servers: Servers) -> None:
    servers.run(["tar", "-xf", FIXTURE])
    node = servers.node(cores=2, data=servers.folder / "data1")
    real, double = "'3.3554448e+07'", "'2.0000060000180008e+16'"
    conditions = {
        "by_parameter": f"shown(x) = {real}",
        "by_any_type": "encoded(x) = '33554448'",
        "by_cast": f"casted(big) = {double}",
        "by_operator": f"raised(big) = {double}",
        "by_callee": f"through(big) = {double}",
        "by_type": "wrapped(33554444 + 4 * id) = '(3.3554448e+07)'",
        "by_predicate": "name = 'n1' AND length(shown(x)) = 13",
        "unaffected_sum": "x + 1 = 33554449",
        "unaffected_predicate": "lower(name) = 'n1' AND x > 0::real AND name <> ''",
        "unaffected_routine": "shouted(name) = 'N1'",
    }

    def is_found(condition: str) -> bool:
        return node.sql(f"SELECT id FROM item WHERE {condition}") == [(1,)]

    def is_used(index: str) -> bool:
        return index in str(node.sql(f"EXPLAIN SELECT id FROM item WHERE {conditions[index]}"))

    assert [it for it in conditions.values() if not is_found(it)] == []
    for index in conditions:
        if index.startswith("by_"):
            node.process.wait_for_output(f'index "{index}" was rebuilt')
    # The planner proves no predicate that calls a routine, so only `verify` reads that index.
    assert [it for it in conditions if not is_used(it)] == ["by_predicate"]
    assert [it for it in conditions.values() if not is_found(it)] == []
    with suppress(psycopg.errors.UniqueViolation):
        node.sql("INSERT INTO item (id, x) VALUES (0, 33554448)")
    assert node.value("SELECT count(*) FROM item") == 600
    assert "unaffected" not in node.process.output()

    # Generated columns keep their values until one of the changelog's two steps is taken.
    assert node.sql("SELECT rewritten, updated FROM item WHERE id = 1") == [("3.355445e+07", "3.355445e+07")]
    findings = servers.distdb("verify", "--http-port", node.http_port, fails=True)
    assert 'generated column "rewritten" differs' in findings and "by_" not in findings, findings
    node.sql("UPDATE item SET x = x WHERE updated IS DISTINCT FROM shown(x) AND id <= 300")
    assert node.value("SELECT min(id) FROM item WHERE updated <> shown(x) OR rewritten <> shown(x)") > 300
    for column in ["rewritten", "updated"]:
        node.sql(f"ALTER TABLE item ALTER {column} SET EXPRESSION AS (shown(x))")
        assert node.value(f"SELECT count(*) FROM item WHERE {column} <> shown(x)") == 0
    servers.distdb("verify", "--http-port", node.http_port)


TESTS = [
    every_type_has_the_text_of_postgresql,
    an_infinite_interval_is_refused_in_both_formats,
    indexes_with_the_floats_of_release_0_4_are_rebuilt,
]

if __name__ == "__main__":
    # psycopg warns of each time zone that is an offset.
    logging.getLogger("psycopg").setLevel(logging.ERROR)
    sys.exit(main(TESTS))
