"""Reads the tickets of a paged API, and then polls its last page for new ones."""

from datetime import timedelta
from urllib.request import urlopen

from dateutil.parser import parse
from millstream import Output, Record, from_json


def configure(settings):
    global api
    api = settings["api"]


def timer(due: Record, out: Output):
    position = due.state.get({"page": 1, "read": 0})
    with urlopen(f"{api}/tickets/{position['page']}.json") as response:
        page = from_json(response.read())
    for ticket in page["tickets"][position["read"] :]:
        out.json(ticket | {"opened": parse(ticket["opened"]).date()}, key=str(ticket["id"]))
    if page["next"]:
        due.state.set({"page": page["next"], "read": 0})
        due.state.set_timer_in(timedelta(0))
    else:
        due.state.set(position | {"read": len(page["tickets"])})
        due.state.set_timer_in(timedelta(seconds=10))
