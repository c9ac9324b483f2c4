# OpenShift. See docs/platforms.md.
openShift: true
peer:
  containerd:
    configure: false # the nodes run CRI-O
