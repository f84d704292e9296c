"""A temporary directory as a cluster's bucket."""

import atexit
import contextlib
import pathlib
import shutil
import tempfile
from collections.abc import Iterator


class DirectoryBucket:
    """A bucket that is deleted when the script ends."""

    def __init__(self) -> None:
        parent = pathlib.Path(tempfile.mkdtemp(prefix="raftline-bucket-"))
        atexit.register(shutil.rmtree, parent, ignore_errors=True)

        self.path = parent / "bucket"
        self.path.mkdir()

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Makes every request fail, like a share that is not mounted."""
        hidden = self.path.rename(self.path.with_name("hidden"))
        try:
            yield
        finally:
            hidden.rename(self.path)
