# What works only online.
import os
import subprocess

from diffusers import UNet2DModel
from diffusers.loaders import StableDiffusionLoraLoaderMixin
from huggingface_hub import hf_hub_download, list_repo_files

subprocess.run(["hf", "download", "Acme/Embed", "--local-dir", "/tmp/embed"], check=True)
assert os.path.isfile("/tmp/embed/model.safetensors")

assert "config.json" in list_repo_files("Acme/Chat")
UNet2DModel.from_pretrained("Acme/Shards", subfolder="unet")
assert StableDiffusionLoraLoaderMixin.lora_state_dict("Acme/Style")[0]

# This comes last. The imitation hub shares its host with its object store, so the client would send the token there.
subprocess.run(["hf", "auth", "login", "--token", os.environ["TOKEN"]], check=True)
assert os.path.getsize(hf_hub_download("Acme/Private", "words.txt")) > 0
