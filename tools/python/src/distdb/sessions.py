"""Session tokens by user, in bounded memory."""

import threading
from collections.abc import Hashable, Iterator
from contextlib import contextmanager

from .records import Session

# A prime, because thread ids are multiples of the page size.
SLOTS = 1021


class Sessions:
    """Users whose hashes collide share a token, which only makes their reads fresher."""

    def __init__(self) -> None:
        self._slots = [(threading.Lock(), Session()) for _ in range(SLOTS)]

    @contextmanager
    def of(self, user: Hashable) -> Iterator[Session]:
        """One call at a time: only a node can merge two tokens."""
        lock, session = self._slots[hash(user) % SLOTS]
        with lock:
            yield session
