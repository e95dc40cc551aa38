"""Migrates Airflow's database, runs a DAG with a mapped task, and cleans the run away."""

import os

from common import URL, expect, run, sql, sqlalchemy_url, write

DAG = """
from airflow.sdk import dag, task

@dag
def squares():
    @task
    def square(number):
        return number * number

    @task
    def check(squares):
        assert sum(squares) == 14

    check(square.expand(number=[1, 2, 3]))

squares()
"""

os.environ.update(
    AIRFLOW_HOME=os.getcwd(),
    AIRFLOW__CORE__LOAD_EXAMPLES="false",
    AIRFLOW__DATABASE__SQL_ALCHEMY_CONN=sqlalchemy_url(URL),
)
write("dags/squares.py", DAG)
run("airflow", "db", "migrate")
run("airflow", "dags", "test", "squares")
expect(sql("SELECT state, count(*) FROM task_instance GROUP BY state"), "success|4")
run("airflow", "db", "clean", "--yes", "--clean-before-timestamp", "2100-01-01")
expect(sql("SELECT count(*) FROM task_instance"), "0")
