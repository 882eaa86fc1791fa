"""Writes an alert when a device has sent nothing for a minute."""

from datetime import timedelta

from millstream import Output, Record


def configure(settings):
    global silence
    silence = timedelta(seconds=settings.get("seconds", 60))


def process(reading: Record, out: Output):
    reading.state.set(reading.json())
    # A key has one timer, so each reading postpones the alert.
    reading.state.set_timer_in(silence)


def timer(due: Record, out: Output):
    out.json({"alert": "silent", "last": due.state.get()})
    due.state.delete()
