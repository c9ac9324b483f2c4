# OpenShift. See docs/platforms.md#clouds-and-distributions.
#
# - The nodes run CRI-O, so only volumes work. They need readOnly: true, because of SELinux.
# - Peers get the constraint privileged. The other Pods get their user from OpenShift.
openShift: true
peer:
  containerd:
    configure: false # the nodes run CRI-O
