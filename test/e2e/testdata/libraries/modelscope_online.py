import os

from modelscope import snapshot_download
from modelscope.hub import api

api.MODELSCOPE_URL_SCHEME = "http://"  # the imitation hub has no TLS
assert os.path.isfile(snapshot_download("Acme/Embed", allow_patterns=["*.json", "*.safetensors"]) + "/model.safetensors")
assert os.path.isfile(snapshot_download("Acme/Words") + "/words.txt")
