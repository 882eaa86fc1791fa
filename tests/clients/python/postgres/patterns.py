"""Compares generated regular expressions and templates of numbers with the PostgreSQL at URL.
PGHOST and PGPORT name the node.

patterns.py URL [SEED [CASES]]

The node gives PostgreSQL's values or its SQLSTATE. It may refuse only what REFUSED names.
"""
import random
import re
import sys

import psycopg
from signature_answers import Server

REFUSED = re.compile("a back reference|a lookahead or lookbehind|the name of a character|SP in the template")
LETTERS = "aaabbbcAB12 _-.<>üÜé中٠€\u00a0\n\\]"
CLASSES = "alpha alnum upper lower digit xdigit space blank punct graph print cntrl word ascii".split()
ESCAPES = r"\d \D \s \S \w \W \< \> \. \- \\ \n \B \x61 \u00fc \141 \] \ü".split()
MEMBERS = [*"abcü1 &~.^[", "a-c", "A-Z", "à-ÿ", "[.-.]", "[=a=]", "&&", *ESCAPES, *(f"[:{name}:]" for name in CLASSES)]
CONSTRAINTS = r"^ $ \A \Z \m \M \y \Y [[:<:]] [[:>:]]".split()
QUANTIFIERS = "* * + + ? ? *? +? ?? {2} {1,2} {0,2} {2,} {1,1} {1,2}? {0} {1}?".split()
NOISE = [*r"( ) [ ] { } * ? | \ - {,2} {3,1} {256} \q \1 \18 (?=a) (?#c) (?i) [b-a] [a-c-e] [[:x:]] #".split(), " "]
PREFIXES = "(?i) (?n) (?p) (?w) (?x) (?q) (?c) (?ix) (?z) ***= ***:".split()
SIMILAR_PARTS = [*"aab%%__.^$|*+?ü()", "(a|b)", "(ab)", "[a-c]", "[^a%]", "[]_]", "[[:alpha:]_]", "{2}", "#%", "#d", "\\", '#"']
REGEX_CALLS = [
    "s ~ {0}, s !~* {0}, substring(s FROM {0}), regexp_split_to_array(s, {0})",
    r"regexp_match(s, {0}, {1}), regexp_replace(s, {0}, '<\&|\1|\2>', 'g' || {1}), regexp_like(s, {0}, {1})",
    "regexp_count(s, {0}, 2, {1}), regexp_instr(s, {0}, 1, 2, 1, {1}), regexp_substr(s, {0}, 1, 1, {1}, 1)",
]
NUMBERS = "0 1 -1 0.5 -0.5 0.004 -0.004 12 -12.345 99.995 100 485 1234.5 -1234.567 1000000 0.1 20.10 123456789012.125".split()
NUMBER_TEXTS = ["12", "-12.5", "1,234.56", " 12.30-", "<485>", "$1,234", "+7", "12%", ".5", "x", "", "1 234", "0012.999", "- 3", "12,454.8-"]


def quoted(text):
    return "'" + text.replace("'", "''") + "'"


def rows(values, cast=""):
    listed = ", ".join(f"({index}, {quoted(value)}{cast})" for index, value in enumerate(values))
    return f"FROM (VALUES {listed}) AS t (id, s) ORDER BY id"


def texts(letters):
    return rows("".join(random.choices(letters, k=random.randrange(9))) for _ in range(12))


def atom():
    members = "".join(random.choices(MEMBERS, k=random.randint(1, 3)))
    bracket = f"[{random.choice(['', '', '^', ']', '-'])}{members}{random.choice(['', '', '-'])}]"
    return random.choice([bracket, random.choice(ESCAPES), random.choice("abü. <"), random.choice("ab.")])


def expression(atoms, depth):
    def part():
        if random.random() < 0.08:
            return random.choice(CONSTRAINTS)
        is_group = depth > 0 and random.random() < 0.4
        operand = f"{random.choice(['(', '(', '(?:'])}{expression(atoms, depth - 1)})" if is_group else atoms()
        return operand + random.choice(["", random.choice(QUANTIFIERS)])

    branches = range(random.choice([1, 1, 1, 2, 3]))
    return "|".join("".join(part() for _ in range(random.choice([0, 1, 1, 1, 2, 2, 2, 3, 3]))) for _ in branches)


def syntax_case():
    pattern = expression(atom, 1)
    if random.random() < 0.3:
        at = random.randint(0, len(pattern))
        pattern = pattern[:at] + random.choice(NOISE) + pattern[at:]
    if random.random() < 0.2:
        pattern = random.choice(PREFIXES) + pattern
    flags = random.choice(["", "", "", *"inpwxq"])
    return f"SELECT {random.choice(REGEX_CALLS).format(quoted(pattern), quoted(flags))} {texts(LETTERS)}"


def ambiguous_case():
    """With few letters, a pattern has many ways to match."""
    pattern = quoted(expression(lambda: random.choice(["a", "b", ".", "[ab]"]), 2))
    return rf"SELECT regexp_match(s, {pattern}), regexp_replace(s, {pattern}, '<\&|\1>', 'g') {texts('aaabbb ')}"


def similar_case():
    parts = ["".join(random.choices(SIMILAR_PARTS, k=random.randrange(3))) for _ in range(3)]
    test = f"s SIMILAR TO {quoted(''.join(parts))}{random.choice(['', ' ESCAPE ' + quoted('#')])}"
    part = f"""substring(s FROM {quoted('#"'.join(parts))} FOR '#')"""
    return f"SELECT {random.choice([test, part])} {texts('aaaabbbü%.1')}"


def number_template():
    whole = "".join(random.choices("9999990,G", k=random.randrange(8)))
    places = random.choice(["", random.choice(".D") + "".join(random.choices("990", k=random.randrange(4)))])
    before = random.choice(["", "", "", "", "S", "MI", "PL", "SG", "L", "$", '"Sum: "'])
    after = random.choice(["", "", "", "", "S", "MI", "PL", "PR", "pr", "%", " L", ".", "S9"])
    return quoted(random.choice(["", "FM"]) + before + whole + places + after)


def to_char_case():
    cast = random.choice(["::numeric(20, 4)", "::numeric(20, 4)", "::float8", "::float4", "::numeric::bigint"])
    return f"SELECT to_char(s, {number_template()}) {rows(NUMBERS + ['NaN', '-Infinity'] * ('float' in cast), cast)}"


def to_number_case():
    template = number_template()
    text = random.choice([quoted(random.choice(NUMBER_TEXTS)), f"to_char({random.choice(NUMBERS)}, {template})"])
    return f"SELECT to_number({text}, {template})"


def unicode_database(url):
    """Returns the connection string of a database in which classes such as [:alpha:] follow Unicode."""
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute("DROP DATABASE IF EXISTS patterns")
        connection.execute("CREATE DATABASE patterns TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C.UTF-8'")
    return psycopg.conninfo.make_conninfo(url, dbname="patterns", client_encoding="UTF8")


def main(url, seed="1", count="100"):
    random.seed(int(seed))
    postgres = Server(unicode_database(url), "patterns")
    node = Server("dbname=any", "patterns")
    differences = 0
    for case in [syntax_case, ambiguous_case, similar_case, to_char_case, to_number_case] * int(count):
        sql = case()
        expected = postgres.ask(sql)
        found = node.ask(sql)
        if (found.state, found.rows) == (expected.state, expected.rows) or REFUSED.search(found.message):
            continue
        differences += 1
        pairs = [(index, *pair) for index, pair in enumerate(zip(found.rows, expected.rows)) if pair[0] != pair[1]]
        print(f"{sql!r}\n  row, node and PostgreSQL: {pairs[0] if pairs else (str(found), str(expected))}")
    sys.exit(f"{differences} statements differ with the seed {seed}" if differences else 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
