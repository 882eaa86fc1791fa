"""The values that signatures.py passes to functions, in PostgreSQL's text form. `None` is NULL."""
from fnmatch import fnmatchcase

# The first value of each type is ordinary. Negative, half and extreme values follow.
NUMBERS = ["7", "-2.5", "0.5", "3.5", "0", "1.005", "-0.0001"]
OBJECT = '{"b": [1, 2.5, {"c": null}], "a": "x\\"é", "1": true}'
JSON = [OBJECT, '[1, "a", null, [2], {"a": 1}]', '{"a": {"b": 2}}', "2.5", '"a"', "true", "null", "[]", "{}"]
TIMESTAMPS = [
    "2024-02-29 13:45:30.5", "2023-01-31 00:00:00", "1969-12-31 23:59:59.999999", "2024-03-30 02:30:00",
    "2024-10-27 01:30:00", "2021-01-03 23:30:00", "0001-01-01 12:00:00", "9999-12-30 12:00:00",
]
SAMPLES = {
    "boolean": ["true", "false"],
    "smallint": ["7", "-3", "2", "1", "0", "-1", "32767", "-32768"],
    "integer": ["7", "-3", "2", "1", "0", "-1", "2147483647", "-2147483648"],
    "bigint": ["7", "-3", "2", "1", "0", "-1", "9223372036854775807", "-9223372036854775808"],
    "numeric": NUMBERS + ["12345678901234567890.5"],
    "real": NUMBERS + ["3e38", "-Infinity", "NaN"],
    "double precision": NUMBERS + ["1e308", "-Infinity", "NaN"],
    "text": ["Hello, wide World", "l", "a", "", "  it's é😀 ", "-2.5", "a\\b\n\"c\"%_"],
    "bytea": ["\\x48656c6c6f", "\\x6c", "\\x", "\\x00ff5c27"],
    "date": ["2024-02-29", "2023-01-31", "1969-12-31", "2024-03-31", "2021-01-03", "0001-01-01", "9999-12-30"],
    "time without time zone": ["13:45:30.5", "00:00:00", "12:00:00", "23:59:59.999999"],
    "timestamp without time zone": TIMESTAMPS,
    "timestamp with time zone": [f"{timestamp}+00" for timestamp in TIMESTAMPS],
    "interval": [
        "1 day 04:27:30.5", "-1 year -2 mons", "1 mon", "30 days", "24:00:00", "1 mon -3 days +00:00:00.000001",
        "-00:00:01.5", "00:00:00", "2000000:00:00",
    ],
    "json": JSON,
    "jsonb": JSON,
    "uuid": ["a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "00000000-0000-0000-0000-000000000000", "F" * 32],
}
# The types of arguments for which all pairs are tried.
TYPES = [*SAMPLES, "integer[]", "numeric[]", "text[]"]
# A quoted literal gets the first of these that PostgreSQL can read as the type that it chooses.
QUOTED = ["1", "2024-02-29 13:45:30", "{1}", "{}", SAMPLES["uuid"][0]]

UNITS = "day microseconds milliseconds second minute hour week month quarter year decade century millennium".split()
FIELDS = ["epoch", *UNITS, *"dow isodow doy isoyear julian timezone timezone_hour timezone_minute".split()]
ZONES = ["Europe/Berlin", "UTC", "America/New_York", "Asia/Kolkata", "+02", "EST", "nowhere"]
PATTERNS = ["l+", "(w)(i|x)", "^h", "\\s", "[[:upper:]]", "", "(x)?o", "("]
LIKE_PATTERNS = ["H%", "%WORLD", "_", "", "%\\%\\_", "%é_ ", "%"]
FLAGS = ["i", "g", "gi", "", "?"]
PATHS = ["{b,2}", "{a}", "{a,b}", "{-1}", "{b,9}", "{}", "{x,y}"]
KEYS = ["b", "a", "1", "", "x"]
SMALL = ["2", "-1", "0", "1", "20"]
YEARS = ["2024", "1969", "1", "0", "9999"]
TIME_FORMATS = [
    "YYYY-MM-DD HH24:MI:SS.US", "Dy, DD Mon YY HH12:MI AM", "FMDay FMMonth FMDDth", 'IYYY-IW-ID "Q"Q DDD', "HH24:MI:SS.MS",
    "TZ OF", "",
]
NUMBER_FORMATS = ["999D99", "FM9,990.00", "S0000", "L99MI", "999PR", ""]
DATE_TEXTS = ["2024-02-29 13:45:30", "1969-12-31", "2023-02-30", "x"]
SERIES = {
    "timestamp without time zone": ["2024-03-30 02:30:00", "2024-04-02 00:00:00", "2024-01-31 00:00:00"],
    "timestamp with time zone": ["2024-03-30 01:30:00+00", "2024-04-02 00:00:00+00", "2024-01-31 00:00:00+00"],
    "date": ["2024-03-30", "2024-04-02", "2024-01-31"],
    "interval": ["1 day", "1 mon", "-36:00:00", "00:00:00"],
    "numeric": ["1", "7", "-2.5", "0.5", "0"],
    "integer": ["1", "7", "-3", "2", "0"],
    "bigint": ["1", "7", "-3", "2", "0"],
}

# Values that replace the samples of a type: units, formats, and counts that would fill the memory.
# Each entry has names, positions of arguments, and the values for each type at these positions.
ANY_POSITION = range(9)
SPECIAL = [
    ("extract date_part", [0], {"text": FIELDS}),
    ("date_trunc datetrunc", [0], {"text": UNITS + ["x"]}),
    ("date_trunc", [2], {"text": ZONES}),
    ("timezone", [0], {"text": ZONES, "interval": ["02:00:00", "-05:30:00", "1 mon"]}),
    ("make_timestamptz", [6], {"text": ZONES}),
    ("make_date make_timestamp make_timestamptz", [0], {"integer": YEARS}),
    ("to_char", [1], {"text": TIME_FORMATS}),
    ("to_number", [0], {"text": ["12.50", "-1,234.5", "x"]}),
    ("to_number", [1], {"text": NUMBER_FORMATS}),
    ("to_date to_timestamp", [0], {"text": DATE_TEXTS}),
    ("to_date to_timestamp", [1], {"text": ["YYYY-MM-DD HH24:MI:SS", "YYYY-MM-DD", "YYYY-DD-MM"]}),
    ("~ ~* !~ !~* substring regexp_*", [1], {"text": PATTERNS}),
    ("regexp_replace", [2], {"text": ["<\\1>", "", "\\&\\&", "$1"]}),
    ("regexp_like regexp_match regexp_matches regexp_split_*", [2], {"text": FLAGS}),
    ("regexp_*", range(3, 9), {"text": FLAGS}),
    ("regexp_*", range(2, 9), {"integer": ["1", "2", "0", "20", "-1"]}),
    ("substring", [2], {"text": ["#", ""]}),
    ("~~ ~~* !~~ !~~*", [1], {"text": LIKE_PATTERNS}),
    ("encode decode", [1], {"text": ["hex", "base64", "escape", "x"]}),
    ("decode", [0], {"text": ["48656c6c", "", "SGk=", "a\\000", "?"]}),
    ("convert_from convert_to length", [1], {"text": ["UTF8", "x"]}),
    ("digest", [1], {"text": ["sha256", "md5", "x"]}),
    ("format", [0], {"text": ["%s and %s", "%L, %I", "%2$s %1$5s %%", "%s %s %s", "%d"]}),
    ("repeat lpad rpad round trunc", [1], {"integer": SMALL, "bigint": SMALL}),
    ("factorial", [0], {"bigint": ["7", "0", "-1", "20", "25"]}),
    ("chr", [0], {"integer": ["65", "233", "128512", "0", "-1", "55296", "2147483647"]}),
    ("array_fill", [1, 2], {"integer[]": ["{2}", "{0}"]}),
    ("array_length array_lower array_upper generate_subscripts", [1], {"integer": ["1", "2", "0"]}),
    ("generate_series range", ANY_POSITION, SERIES),
    ("-> ->> ? - json_extract_path* jsonb_extract_path*", range(1, 9), {"text": KEYS}),
    ("#> #>> #- ?| ?& - jsonb_set* jsonb_insert", [1], {"text[]": PATHS}),
    ("lag lead nth_value", [1], {"integer": ["2", "1", "0", "-1"], "bigint": ["2", "1", "0", "-1"]}),
    ("ntile", [0], {"integer": ["2", "3", "20", "0"]}),
    ("string_agg", [1], {"text": [", ", ""]}),
    ("*percentile_*", [1], {"double precision": ["0.5", "0.25", "0", "1", "2"], "double precision[]": ["{0.25,1}"]}),
]


def samples(type_name):
    """Returns the values of a type other than NULL."""
    if not type_name.endswith("[]"):
        return SAMPLES[type_name]
    elements = ['"' + value.replace("\\", "\\\\").replace('"', '\\"') + '"' for value in samples(type_name[:-2])]
    arrays = [elements[:3], [elements[0], "NULL", elements[0], elements[-1]], elements[1:2], []]
    return ["{" + ",".join(array) + "}" for array in arrays]


def argument_samples(name, types, position):
    """Returns the values other than NULL for one argument of a function."""
    type_name = types[position]
    if name == "to_char" and position == 1 and not types[0].startswith(("time", "date", "interval")):
        return NUMBER_FORMATS
    for names, positions, values in SPECIAL:
        if position in positions and type_name in values and any(matches(name, entry) for entry in names.split()):
            return values[type_name]
    return samples(type_name)


def matches(name, entry):
    """In the name of a function, `*` stands for any text. In an operator it stands for itself."""
    return fnmatchcase(name, entry) if any(letter.isalpha() for letter in entry) else name == entry


def combinations(columns):
    """Returns rows with one value of each column. A full product would be too large, so each value
    meets the first values of the other columns, the values at its own index, and their neighbours."""
    if not columns:
        return [()]
    first = [column[0] for column in columns]
    rows = [
        (*first[:position], value, *first[position + 1:])
        for position, column in enumerate(columns)
        for value in [*column, None]
    ]
    for step in (0, 1, -2):
        for index in range(max(map(len, columns))):
            rows.append(tuple(column[(index + step * at) % len(column)] for at, column in enumerate(columns)))
    return list(dict.fromkeys([*rows, (None,) * len(columns)]))


def groups(columns):
    """Returns groups of rows for an aggregate: ordinary ones, with NULL, one row, only NULL, and extremes."""
    def row(index):
        return tuple(column[(index + at) % len(column)] for at, column in enumerate(columns))

    null = (None,) * len(columns)
    extremes = [[row(index), row(index), row(0)] for index in (-1, -2, -3)]
    return [[row(0), row(1), row(2), row(3)], [row(2), null, row(0), row(0)], [row(1)], [null], *extremes]
