# Nodes with links of 25 Gbit/s and more, on any platform: give this file after the platform's own. See
# docs/operations.md#cpu-and-memory.
#
# - Shoal uses idle CPU without any setting. These requests count on nodes whose Pods keep all CPUs busy.
# - They are calculated for 25 Gbit/s (2.9 GiB/s) from the CPU times on that page, and were not measured on such a
#   link. For a faster one, shoal doctor names the requests.
# - Each node with a peer reserves peer.cpu, and Shoal's Pods displace others to get their requests. If the cluster also has
#   small nodes, keep peers off them with peer.nodeSelector.
# - Also list the registries that you trust in mirror.upstreams. Others have to prove each layer, which takes time.
peer:
  cpu: "7"
mirror:
  resources:
    requests:
      cpu: "6"
controller:
  # Packing takes about one CPU for each GB/s.
  resources:
    requests:
      cpu: "3"
registry:
  # It takes what the controller packs, with TLS and a sha256.
  resources:
    requests:
      cpu: "3"
