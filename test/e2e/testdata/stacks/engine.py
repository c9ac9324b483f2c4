#!/python/bin/python
"""Stands in for the programs vllm and ray. It finds its model with the real huggingface_hub.

As in vLLM, an offline leader replaces the model's name by a path, and its workers load what the
leader tells them. Each program prints the files that it has read before it becomes ready.
"""

import argparse
import hashlib
import http.server
import os
import socketserver
import sys
import threading
import time
import urllib.request
from pathlib import Path

VLLM_PORT, RAY_PORT, RAY_HEALTH_PORT = 8000, 6379, 52365


def load(model: str) -> str:
    """Prints the files of a folder or a repository, and returns their folder."""
    if not os.path.isdir(model):
        from huggingface_hub import snapshot_download  # too slow for ray health-check

        model = snapshot_download(model)
    for file in Path(model).iterdir():
        if file.is_file():
            print("read", hashlib.sha256(file.read_bytes()).hexdigest(), file.name, flush=True)
    return model


def serve(port: int, answer: str) -> None:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(answer.encode())

    # HTTPServer would look up the name of its address.
    server = socketserver.ThreadingTCPServer(("", port), Handler)
    threading.Thread(target=server.serve_forever).start()


def ask(address: str) -> str:
    """Returns the leader's model, as soon as the leader answers."""
    while True:
        try:
            with urllib.request.urlopen(f"http://{address}", timeout=10) as answer:
                return answer.read().decode()
        except OSError:
            time.sleep(0.5)


def vllm() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("command", choices=["serve", "work"])
    parser.add_argument("model", help="for work, the leader's host")
    parser.add_argument("--served-model-name")
    parser.add_argument("--lora-modules", nargs="*", default=[])
    args = parser.parse_args()
    if args.command == "work":
        serve(VLLM_PORT, load(ask(f"{args.model}:{VLLM_PORT}")))
        return
    folder = load(args.model)
    for adapter in args.lora_modules:
        load(adapter.partition("=")[2])
    print("metrics name", args.served_model_name or folder, flush=True)
    serve(VLLM_PORT, folder)


def ray() -> None:
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("command", choices=["start", "health-check"])
    parser.add_argument("--head", action="store_true")
    parser.add_argument("--address")
    args, _ = parser.parse_known_args()
    if args.command == "health-check":
        ask(args.address)
        return
    if args.head:
        model = os.environ["MODEL"]
        serve(RAY_PORT, load(model) if os.environ.get("HF_HUB_OFFLINE") == "1" else model)
    else:
        load(ask(args.address))
    serve(RAY_HEALTH_PORT, "success")


if __name__ == "__main__":
    {"vllm": vllm, "ray": ray}[Path(sys.argv[0]).name]()
