"""Three workers, on the nodes in turn, run 40 jobs once each."""

import os
import subprocess
import sys
from pathlib import Path

from common import URL, URLS, expect, run, sql, write

TASKS = """
import os
import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=os.environ["URL"]))

@app.task(name="note")
def note(number):
    with open("done", "a") as done:
        print(number, file=done)

if __name__ == "__main__":
    with app.open():
        for number in range(40):
            note.configure(lock=f"lock {number % 8}").defer(number=number)
"""

write("tasks.py", TASKS)
os.environ.update(URL=URL, PYTHONPATH=".", PROCRASTINATE_APP="tasks.app")
run("procrastinate", "schema", "--apply")
run(sys.executable, "tasks.py")
environments = [os.environ | {"URL": URLS[number % len(URLS)]} for number in range(3)]
workers = [subprocess.Popen(["procrastinate", "worker", "--one-shot"], env=it) for it in environments]
expect([worker.wait() for worker in workers], [0, 0, 0])
expect(sorted(map(int, Path("done").read_text().split())), list(range(40)))
expect(sql("SELECT status, count(*) FROM procrastinate_jobs GROUP BY status"), "succeeded|40")
