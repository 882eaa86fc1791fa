"""Celery tasks with a countdown and with retries, on a queue of a Millstream node.

    pip install 'celery[sqs]' kombu==5.6.2
    celery --workdir examples/celery -A tasks worker      in one terminal
    python examples/celery/tasks.py                       in another

CELERY_BROKER_URL names another node. A node with users needs the two variables that
`millstream token create NAME --user USER --aws` prints.
"""

import os
import tempfile
import time

from celery import Celery

# A node without users takes any key.
os.environ.setdefault("AWS_ACCESS_KEY_ID", "any")
os.environ.setdefault("AWS_SECRET_ACCESS_KEY", "any")

# A queue stores no results. Workers on several machines need a shared backend, such as PostgreSQL.
RESULTS = os.path.join(tempfile.gettempdir(), "celery-results")
os.makedirs(RESULTS, exist_ok=True)

app = Celery("tasks", broker="sqs://localhost:9080", backend=f"file://{RESULTS}")
# The message is deleted after its task, so another worker takes over from one that dies.
app.conf.task_acks_late = True
# A worker holds the message during a countdown. The timeout must cover the countdown and the task.
app.conf.broker_transport_options = {"visibility_timeout": 3600}


@app.task
def remind(customer, ordered_at):
    return f"{customer} is reminded after {time.time() - ordered_at:.0f} s"


@app.task(bind=True, autoretry_for=(ConnectionError,), retry_backoff=True)
def charge(task, customer):
    if task.request.retries == 0:
        raise ConnectionError("the bank does not answer")
    return f"{customer} is charged in attempt {task.request.retries + 1}"


if __name__ == "__main__":
    results = [remind.apply_async(("ada", time.time()), countdown=3), charge.delay("bob")]
    for result in results:
        print(result.get(timeout=90))
