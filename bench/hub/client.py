"""Downloads a model into each cache, with a new process for each and 8 at a time. Prints the seconds."""

import multiprocessing
import sys
import time

from huggingface_hub import snapshot_download

model, *caches = sys.argv[1:]


def download(cache: str) -> None:
    snapshot_download(model, cache_dir=cache)


# With fork, the clients have imported the library before the time begins.
with multiprocessing.get_context("fork").Pool(min(8, len(caches)), maxtasksperchild=1) as pool:
    start = time.monotonic()
    pool.map(download, caches, chunksize=1)
    print(time.monotonic() - start)
