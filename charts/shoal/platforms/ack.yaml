# Alibaba Cloud Container Service for Kubernetes. See docs/platforms.md.
peer:
  # The data disk of a node pool. Without one, this folder is on the system disk.
  dir: /var/lib/container/shoal
