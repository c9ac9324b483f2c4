# Every value has a default that works. README.md has the same comments as a table; make generate writes it.

image:
  # Repository of Shoal's container image
  repository: ghcr.io/shoal-project/shoal
  # Tag of the image; empty: the version of the chart
  tag: ""
  # When a node pulls the image: IfNotPresent, Always or Never
  pullPolicy: IfNotPresent
  # Names of Secrets in this namespace with which nodes pull the image
  pullSecrets: []

cluster:
  # Name of this cluster in the fleet. Empty: `hub`, or `member` if this cluster is not the hub. Clusters that share a region need different names
  name: ""
  # Region of the hub's own cluster, such as `cn-hangzhou`: it pulls models from the registry of its region. For a member, the chart only prints it in the command `shoal cluster add --region`, which sets the region
  region: ""

hub:
  # Whether this cluster is the hub, which manages ModelDistributions
  enabled: true
  # Identity of the hub in its members. Set it to the old hub's identity when you move the hub to a new cluster. Empty: the UID of the namespace kube-system
  id: ""
  # Where the hub packs models: `inprocess`, or `job` for a Job per model, which can run on any node and read models from volumes. With `job` and empty `hub.secretNamespaces`, the hub can run Jobs in all namespaces
  packer: inprocess
  # Namespaces in which the hub may read the Secrets that ModelDistributions name, and run packing Jobs. Empty: all
  secretNamespaces: []
  # Other addresses for registries and OSS endpoints, such as `{oss-cn-hangzhou.aliyuncs.com: "https://proxy.example.com"}`
  reach: {}
  roles:
    # Namespaces whose ModelDistributions may use the roles of hub, packing Jobs and mirrors for OSS, S3 and ECR. `["*"]`: all. With `hub.packer=job`, the namespaces must exist
    namespaces: []
    # The same for ACR. `[]`: none
    acrNamespaces: ["*"]
    # Endpoints of buckets that get a role's credentials besides the cloud's own, such as `https://files.example.com` or `https://*.s3.example.com`
    endpoints: []

member:
  # Whether models are delivered to this cluster. `false` installs only the hub. If peers ran here before, the nodes keep their files unless you uninstall Shoal first
  enabled: true

region:
  # Address of the tracker of an existing region, `https://HOST:PORT`. Empty: this cluster runs its own tracker and mirror
  tracker: ""
  # Address of the mirror of that region, or a list with the address of each of its mirrors
  mirror: ""
  service:
    # Type of the Services of tracker and mirror. `LoadBalancer` or `NodePort` lets other clusters join this region
    type: ClusterIP
    # Annotations of these Services, such as those that ask the cloud for an internal load balancer
    annotations: {}

mirror:
  # Number of mirrors. Each stores a part of the models
  replicas: 1
  storage:
    # Size of the volume of each mirror, such as `500Gi`. Empty: the mirror uses the disk of its node, and starts empty on another node. To change size or class later, first delete the StatefulSet `shoal-mirror`; the mirrors then start empty
    size: ""
    # StorageClass of these volumes. Empty: the default class of the cluster
    className: ""
  # Registries that need a login, another address or a limit, such as `{name: registry.example.com, secret: NAME}` with a pull Secret of this namespace. Also possible are `address`, `ca` (a certificate authority in PEM), `insecure`, `rate`, `acr` and `ecr`, see docs/mirror.md. Other registries need no entry
  upstreams: []
  # Other addresses for registries and for the OpenAPI of ACR, as in `hub.reach`
  reach: {}

peer:
  # Folder for models on each node. Below `/var/lib`, images that containerd has pulled take no additional space. If you change it later, the nodes keep the old folder unless you uninstall Shoal first
  dir: /var/lib/shoal
  # Folder of the kubelet on each node, its flag `--root-dir`. Shoal mounts models into Pods below it
  kubeletDir: /var/lib/kubelet
  # How much of the nodes' disks peers leave free, as a share or in bytes. The kubelet evicts Pods when less than 15% is free. This also applies to mirrors that use the disk of a node
  keepFree: 20%
  # CPU that each node reserves for its peer. Peers use more while the node has idle CPU. With less, nodes whose CPUs are all busy get models and images more slowly
  cpu: 400m
  # Labels of the nodes that run a peer. Empty: all Linux nodes except virtual ones. Nodes that you exclude later keep Shoal's files unless you uninstall Shoal first
  nodeSelector: {}
  # Taints that peers tolerate. By default all, because Pods that use models can run on any node. `[]` keeps peers off tainted nodes, such as control planes
  tolerations:
  - operator: Exists
  containerd:
    # Whether containerd pulls images through Shoal. Before containerd 2.2, `config_path` must be set to `/etc/containerd/certs.d`. `false` and `helm uninstall` restore the files there
    configure: true
  # Whether `helm uninstall` leaves the models on the nodes' disks
  keepModels: false

cloudIdentity:
  controller:
    # Annotations of the ServiceAccount `shoal-controller`, such as `eks.amazonaws.com/role-arn` or `pod-identity.alibabacloud.com/role-name`. See docs/logins.md
    serviceAccountAnnotations: {}
  jobs:
    # The same for `shoal-pack`, the ServiceAccount of packing Jobs in each namespace that `hub.roles.namespaces` names
    serviceAccountAnnotations: {}
  mirror:
    # The same for `shoal-mirror`
    serviceAccountAnnotations: {}
  # Additional labels of the Pods of controller, packing Jobs and mirrors, such as `{pod-identity.alibabacloud.com/injection: "on"}`
  podLabels: {}

proxy:
  # Proxy for the HTTPS requests of controller, packing Jobs and mirrors, such as `http://proxy.example.com:3128`. Users of a namespace with a packing Job can read it
  https: ""
  # The same for plain HTTP requests
  http: ""
  # Hosts, domains and address ranges that are reached directly. The API server, names that end in `.svc` or `.cluster.local`, and the clouds' metadata services always are
  noProxy: []

certificates:
  # Secret (type `kubernetes.io/tls`) in this namespace with the certificate authority that all clusters of a region share. Empty: Shoal creates its own authority
  existingCA: ""
  # How long a certificate is valid. Shoal renews certificates in time
  life: 24h

crds:
  # Whether Helm installs and upgrades the CustomResourceDefinitions
  enabled: true
  # Whether `helm uninstall` leaves them, and with them all ModelDistributions
  keep: true
