"""Sends jobs with pg-boss, completes them in four loops, and runs its maintenance. It needs Node.js 26."""

from pathlib import Path

from common import URL, run

run("node", str(Path(__file__).with_name("pg_boss.cjs")), URL)
