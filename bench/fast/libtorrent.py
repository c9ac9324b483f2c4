"""Sends a file from one process of libtorrent to another one, as a version 2 torrent over plain TCP.

seed TORRENT FILE            serves the file, and writes the file TORRENT if it is missing
get TORRENT FOLDER ADDRESS   downloads it, and prints the seconds that this took
"""

import json
import os
import signal
import sys
import time

import libtorrent as lt


def start(torrent: str, folder: str, ip: str, flags: int) -> tuple[lt.session, lt.torrent_handle]:
    settings = lt.high_performance_seed()
    settings.update(
        listen_interfaces=f"{ip}:0",
        enable_dht=False,
        enable_lsd=False,
        enable_upnp=False,
        enable_natpmp=False,
        enable_incoming_utp=False,
        enable_outgoing_utp=False,
        in_enc_policy=int(lt.enc_policy.disabled),
        out_enc_policy=int(lt.enc_policy.disabled),
    )
    session = lt.session(settings)
    params = lt.add_torrent_params()
    params.ti, params.save_path, params.flags = lt.torrent_info(torrent), folder, flags
    return session, session.add_torrent(params)


def seed(torrent: str, file: str) -> None:
    parent = os.path.dirname(file)
    if not os.path.exists(torrent):
        files = lt.file_storage()
        lt.add_files(files, file)
        created = lt.create_torrent(files, 2 << 20, lt.create_torrent.v2_only)
        lt.set_piece_hashes(created, parent)
        with open(torrent, "wb") as out:
            out.write(lt.bencode(created.generate()))
    session, handle = start(torrent, parent, "127.0.0.2", 0)
    while not handle.status().is_seeding:
        time.sleep(0.01)
    address = f"127.0.0.2:{session.listen_port()}"
    print(json.dumps({"msg": "listening", "what": "seed", "addr": address}), file=sys.stderr, flush=True)
    signal.pause()


def get(torrent: str, folder: str, address: str) -> None:
    _session, handle = start(torrent, folder, "127.0.0.3", 0)
    while handle.status().state != lt.torrent_status.downloading:
        time.sleep(0.001)
    ip, port = address.split(":")
    began = time.monotonic()
    handle.connect_peer((ip, int(port)))
    while not handle.status().is_seeding:
        time.sleep(0.005)
    print(time.monotonic() - began)


if sys.argv[1] == "seed":
    seed(*sys.argv[2:])
else:
    get(*sys.argv[2:])
