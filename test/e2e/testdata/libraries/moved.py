# The branch of Acme/Chat has moved from the first argument to the second. The node has the first.
import errno
import os
import sys

from huggingface_hub import snapshot_download
from transformers import AutoModelForCausalLM, pipeline

old, new = sys.argv[1:]
for load in [AutoModelForCausalLM.from_pretrained, snapshot_download]:
    try:
        load("Acme/Chat")
        sys.exit(f"{load} has loaded the branch")
    except OSError as error:
        assert error.errno == errno.EROFS and "models--Acme--Chat" in str(error), error

assert AutoModelForCausalLM.from_pretrained("Acme/Chat", revision=old).config._commit_hash == old
pipeline("text-generation", model="Acme/Chat", revision=old)
AutoModelForCausalLM.from_pretrained(os.environ["SHOAL_MODEL"])

# A folder of the Pod gets all files from the new commit.
snapshot_download("Acme/Chat", local_dir="/tmp/chat")
for name in ["config.json", "README.md"]:
    with open(f"/tmp/chat/.cache/huggingface/download/{name}.metadata") as file:
        assert file.readline().strip() == new
