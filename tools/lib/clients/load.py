"""Keeps clients busy on their own threads while a test or a bench does something else."""

import contextlib
import threading
from collections.abc import Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from typing import Self

from streamdiff_tools import wait_until


class Load:
    """Repeats each action on its own thread inside a `with` block, which fails if an action does.

    An action is a function, or an endless generator that yields after each round and can hold a connection open.
    Each thread waits `pause` seconds before a round. `rounds` counts the finished rounds of each action.
    """

    def __init__(self, *actions: Callable[[], object] | Generator[None, None, None], pause: float = 0.01) -> None:
        self.actions = actions
        self.pause = pause
        self.rounds = [0] * len(actions)
        self.stopping = threading.Event()
        self.pool = ThreadPoolExecutor(max(1, len(actions)))

    def __enter__(self) -> Self:
        self.threads = [self.pool.submit(self._repeat, position) for position in range(len(self.actions))]
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.pool.shutdown()
        self._raise_failures()

    def advance(self, rounds: int = 2) -> None:
        """Waits until each action has finished so many more rounds. The first may have begun before this call."""
        wanted = [count + rounds for count in self.rounds]

        def has_advanced() -> bool:
            self._raise_failures()
            return all(count >= least for count, least in zip(self.rounds, wanted, strict=True))

        wait_until(has_advanced, 90, "the clients to make progress", pause=0.01)

    def _raise_failures(self) -> None:
        for thread in self.threads:
            if thread.done():
                thread.result()

    def _repeat(self, position: int) -> None:
        action = self.actions[position]
        with contextlib.ExitStack() as stack:
            if isinstance(action, Generator):
                action = stack.enter_context(contextlib.closing(action)).__next__
            while not self.stopping.wait(self.pause):
                action()
                self.rounds[position] += 1
