"""Runs the examples in the tables of the guide for users of Flink SQL and ksqlDB."""
import re
from pathlib import Path

from client import Client, eventually, same

GUIDE = (Path(__file__).resolve().parents[4] / "docs/guides/from-flink.md").read_text()
db = Client()
db.run(re.search(r'sql -c "(.*?)"', GUIDE, re.S)[1])


def values(query):
    return ", ".join(map(str, sorted(row[0] for row in db.run(query))))


examples = re.findall(r"^\| .* \| `(.*)` \| (.*) \|$", GUIDE, re.M)
same(len(examples), GUIDE.count("\n| `"), "the examples of the guide")
for statement, expected in examples:
    if created := re.match(r"CREATE [A-Z ]+ (\w+)", statement):
        db.run(statement)
        eventually(lambda: values(f"SELECT * FROM {created[1]}") == expected)
    else:
        same(values(statement), expected, statement)
