#!/python/bin/python
"""Stands in for KServe's storage-initializer. Its arguments are pairs of a source and a folder."""

import os
import sys
from pathlib import Path
from urllib.request import urlopen, urlretrieve
from xml.etree import ElementTree

from huggingface_hub import snapshot_download


def from_hub(address: str, folder: Path) -> None:
    name, _, revision = address.partition(":")
    snapshot_download(name, revision=revision or None, local_dir=folder)


def from_public_bucket(address: str, folder: Path) -> None:
    bucket, _, prefix = address.partition("/")
    url = f"{os.environ['AWS_ENDPOINT_URL']}/{bucket}"
    with urlopen(f"{url}?list-type=2&prefix={prefix}/") as listing:
        keys = [key.text or "" for key in ElementTree.parse(listing).iterfind(".//{*}Key")]
    folder.mkdir(parents=True, exist_ok=True)
    for key in keys:
        urlretrieve(f"{url}/{key}", folder / Path(key).name)


if __name__ == "__main__":
    for source, target in zip(sys.argv[1::2], sys.argv[2::2], strict=True):
        scheme, _, rest = source.partition("://")
        {"hf": from_hub, "s3": from_public_bucket}[scheme](rest, Path(target))
