"""The package's exception, and the loops that wait or retry."""

import time
from collections.abc import Callable
from typing import Literal, TypeVar

T = TypeVar("T")
Effect = Literal["not_done", "unknown"]
CANNOT_CONNECT, CONNECTION_LOST, NO_DATA = "08001", "08006", "02000"
WAIT_SECONDS = 600
ATTEMPTS_MAX = 20


class Error(Exception):
    """A failure with its SQLSTATE. If `effect` is "unknown", the call may have changed data."""

    def __init__(
        self, code: str, message: str, hint: str | None = None, detail: str | None = None, effect: Effect = "not_done"
    ) -> None:
        super().__init__(code, message, hint, detail, effect)
        self.code, self.message, self.hint, self.detail, self.effect = code, message, hint, detail, effect

    def __str__(self) -> str:
        notes = (f"\n{name}: {text}" for name, text in [("detail", self.detail), ("hint", self.hint)] if text)
        return f"{self.message} ({self.code}){''.join(notes)}"

    @property
    def is_retryable(self) -> bool:
        """Whether nothing was done, and the same call or transaction may succeed next time."""
        return self.effect == "not_done" and self.code in ("40001", "40P01", "57P01", "57P03")


def invalid(message: str, hint: str) -> Error:
    return Error("22023", message, hint)


def retry(call: Callable[[], T], *, is_idempotent: bool = False) -> T:
    """A change of the catalog or the topology can conflict with one that the cluster makes by itself."""
    for _ in range(ATTEMPTS_MAX - 1):
        try:
            return call()
        except Error as error:
            if not (error.is_retryable or (is_idempotent and error.effect == "unknown")):
                raise
        time.sleep(0.2)
    return call()


def wait_until(what: str, condition: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + WAIT_SECONDS
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise Error("57014", f"timed out waiting until {what}", "See the nodes' log files.", effect="unknown")
        time.sleep(0.05)
    return value
