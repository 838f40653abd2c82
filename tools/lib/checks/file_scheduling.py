"""Gives a worker of pytest-xdist a whole file, so that only one worker sets up the fixtures of its module."""

from xdist.scheduler import LoadScheduling
from xdist.workermanage import WorkerController

# Their tests take long and share nothing. They start first and on all workers, so that the run does not end with one.
LONG_FILES = ("test_programs.py", "test_bad_links.py", "test_guides.py")


class FileScheduling(LoadScheduling):
    """Splits a file that is over half of a worker's share of the remaining tests, as at the end of a run."""

    def check_schedule(self, node: WorkerController, duration: float = 0) -> None:
        # A worker starts a test only when it knows the next one.
        if len(self.node2pending[node]) < 2:
            super().check_schedule(node, duration)

    def _send_tests(self, node: WorkerController, num: int) -> None:
        super()._send_tests(node, max(num, self._batch_size()))

    def _batch_size(self) -> int:
        assert self.collection is not None
        files = [self.collection[index].partition("::")[0] for index in self.pending]
        if not files or files[0].endswith(LONG_FILES):
            return 1
        size = files.count(files[0])
        share = len(files) / len(self.nodes)
        return size if size <= share / 2 else 1
