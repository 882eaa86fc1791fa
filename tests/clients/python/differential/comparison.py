"""Compares the responses of both brokers. Prints each difference that docs/reference/kafka-compatibility.md does not explain as a
line of JSON.
"""

import json
import random
import re

import shares
from compare import differences, fetched, merged, normal
from requests import Maker
from stored import batches

SETTLES = {33, 44, 49, 51, 37, 19, 20, 21}
# APIs after which a transaction may still be ending, so the comparison must wait.
ENDS = {22, 26}


def fits(pattern, text):
    """Returns whether the text matches the pattern. `*` matches any text, and `[*]` any single name in brackets."""
    parts = re.split(r"(\[\*\]|\*)", pattern)
    return re.fullmatch("".join({"*": ".*", "[*]": r"\[[^\]]*\]"}.get(part, re.escape(part)) for part in parts), text) is not None


class Explained:
    """Rows of the document's table of differences: API, versions, field, difference, reason."""

    def __init__(self, document):
        text = open(document, encoding="utf-8").read()
        apis = re.findall(r"^\| (\d+) \| \w+ \| ([\d-]+) \| ([\d-]+) \|", text, re.MULTILINE)
        self.apis = [{int(key): told[side] for key, *told in apis if told[side] != "-"} for side in (1, 0)]
        self.rows, self.used = [], {}
        for line in text.partition("## Differences")[2].splitlines():
            cells = [cell.strip().replace("\\|", "|") for cell in re.split(r"(?<!\\)\|", line)]
            if len(cells) == 7 and cells[1] and not cells[1].startswith(("-", "API")):
                self.rows.append((cells[1].strip("`"), cells[2], cells[3].strip("`")))

    def report(self):
        """Returns the rows that explained a difference, with their number of uses, and the unused rows."""
        used = [[*row, times] for row, times in self.used.items()]
        return {"explained": used, "unused": [row for row in self.rows if row not in self.used]}

    def has(self, api, version, path):
        for row in self.rows:
            name, versions, pattern = row
            if name not in ("*", api) or not fits(pattern, path):
                continue
            low, _, high = versions.partition("-")
            if versions == "all" or int(low) <= version <= int(high or low):
                self.used[row] = self.used.get(row, 0) + 1
                return True
        return False


class Comparison:
    """Sends requests to both brokers and reports differences."""

    def __init__(self, pair, explained):
        self.pair, self.explained = pair, explained
        self.totals = {"asked": 0, "answered": 0, "versions": 0}

    def told(self, key, version, body, answers, situation=""):
        """Compares both responses."""
        self.totals["asked"] += 1
        self.totals["answered"] += isinstance(answers[1], dict)
        report(self.pair, self.explained, (self.pair.requests[key].name.removesuffix("Request"), version), body, answers, situation)

    def beside(self):
        """Returns the same comparison with new connections."""
        beside = Comparison(self.pair.beside(), self.explained)
        beside.totals = self.totals
        return beside

    def hear(self, talk):
        """Compares the responses to the members of a group (crowds.py)."""
        for key, version, body, answers in talk:
            self.told(key, version, body, answers)

    def ask(self, key, version, body, situation=""):
        """Sends a request and compares the responses. Returns Kafka's response after its effects are complete."""
        answers = self.pair.ask(key, version, body)
        self.told(key, version, body, answers, situation)
        if key in SETTLES:
            self.pair.settle()
        if key in ENDS:
            self.pair.ended([body["TransactionalId"]])
        return answers[1]

    def follow(self, steps):
        """Runs a generator of steps to its end. Each step may depend on Kafka's previous response."""
        for _ in self.answered(steps):
            pass

    def answered(self, steps):
        """Runs a generator of steps one at a time. Each resumption sends one request."""
        answer, acquired = None, {}
        while True:
            try:
                step = steps.send(answer)
            except StopIteration:
                return
            answer = self.ask(*step)
            if step[0] in shares.SESSION and isinstance(answer, dict) and not answer["ErrorCode"]:
                acquired.update(shares.acquired(answer))
                if step[2]["ShareSessionEpoch"] == shares.LAST:
                    self.pair.released(step[2]["GroupId"], step[2]["Topics"][0]["TopicId"], acquired)
            yield

    def follow_together(self, seed, conversations):
        """Runs several conversations in a random interleaving, each over its own connections."""
        order = random.Random(f"{seed} together")
        # The connections stay open until all conversations have ended. When one closes, Kafka may forget some of a
        # share group's records in flight, depending on which members are between two sessions at that moment.
        besides = [self.beside() for _ in conversations]
        running = [beside.answered(steps) for beside, steps in zip(besides, conversations)]
        while running:
            one = order.choice(running)
            if next(one, self) is self:
                running.remove(one)

    def api(self, key, apis, seed, count):
        """Sends random requests of every version that both brokers serve."""
        message = self.pair.requests[key]
        low, high = (pick(apis[0][key][end], apis[1][key][end]) for end, pick in ((0, max), (1, min)))
        maker = Maker(seed, message.name.removesuffix("Request"), message)
        for version in range(max(low, message.versions[0]), high + 1):
            self.totals["versions"] += 1
            for _ in range(count):
                self.ask(key, version, maker.body(version))


def report(pair, explained, call, body, answers, situation=""):
    """Prints the differences between two responses. `situation` is a prefix for the paths if the API alone does not
    explain the context.
    """
    if call[0] == "Metadata":
        pair.know_topics()
    names = [{id: name for name, id in ids.items()} for ids in pair.ids]
    if all(isinstance(answer, dict) for answer in answers):
        answers = [normal(answer, call[0], names[place]) for place, answer in enumerate(answers)]
        if call[0] == "Fetch":
            for answer in answers:
                answer["Responses"] = merged(answer["Responses"])
                for partition in (one for topic in answer["Responses"] for one in topic["Partitions"]):
                    partition.update(fetched(partition))
        if call[0] == "ShareFetch":
            for partition in (one for answer in answers for topic in answer["Responses"] for one in topic["Partitions"]):
                partition["Records"] = str([records for _, records in batches(bytes.fromhex(partition["Records"] or ""))])
        found = differences(*answers)
    else:
        words = [answer if isinstance(answer, str) else "answered" for answer in answers]
        found = [] if words[0] == words[1] else [(f"({words[0]}, and there {words[1]})", *words)]
    for path, ours, theirs in found:
        if not any(explained.has(*call, told) for told in {situation + path, path}):
            difference = {"api": call[0], "version": call[1], "field": situation + path, "ours": ours, "kafkas": theirs}
            print(json.dumps({"difference": difference, "request": str(body)[:2000]}), flush=True)
