# Every value has a default that works. README.md has the same comments as a table; make generate writes it.

# Not used by this chart. A parent chart can name it as the `condition` of its dependency
enabled: true
# Namespace of Shoal, which has to exist. Empty: that of the release. Shoal needs a namespace for itself, so set this in a subchart
namespaceOverride: ""
# Additional labels of the chart's objects, of all Pods, and of [what the controller creates](../../docs/cluster-rules.md#labels-and-annotations)
commonLabels: {}
# Additional annotations of the same objects
commonAnnotations: {}
# Whether the cluster is OpenShift: Pods get no fixed user, and peers may use the `privileged` constraint. Only needed with `helm template`, because Helm otherwise notices OpenShift
openShift: false

image:
  # Repository of Shoal's container image
  repository: ghcr.io/shoal-project/shoal
  # Tag of the image; empty: the version of the chart
  tag: ""
  # When a node pulls the image: IfNotPresent, Always or Never
  pullPolicy: IfNotPresent
  # Names of Secrets in this namespace with which nodes pull the image
  pullSecrets: []

claims:
  # Further labels of the claims (PVCs) of models, built-in registry and mirrors. To change them for mirrors with volumes, first delete the StatefulSet `shoal-mirror` with `--cascade=orphan`
  labels: {}
  # Further annotations of these claims
  annotations: {}

cluster:
  # Name of this cluster in the fleet. Empty: `hub`, or `member` if it does not run the hub. Clusters that share a region need different names
  name: ""
  # Region of the hub's own cluster, such as `cn-hangzhou`: it packs models into the registry of its region, and pulls them from there. For a member, the chart only prints it in the command `shoal cluster add --region`, which sets the region
  region: ""

hub:
  # Whether this cluster runs the hub, which manages ModelDistributions
  enabled: true
  # Identity of the hub in its members. Set it to the old hub's identity when you move the hub to a new cluster. Empty: the UID of the namespace kube-system
  id: ""
  # Where the hub packs models: `inprocess`, or `job` for a Job per model, which can run on any node and read models from volumes. With `job` and empty `hub.secretNamespaces`, the hub can run Jobs in all namespaces
  packer: inprocess
  # How many layers the controller [uploads at once](../../docs/long-links.md#uploads) at most, for all models together. Each packing Job may have as many. Each upload adds 24 MiB to the controller's default request
  maxUploads: 32
  # Whether uploads ask the kernel for the congestion control [BBR](../../docs/long-links.md#one-large-file)
  bbr: true
  # Largest [send buffer](../../docs/long-links.md#one-large-file) of a socket in the controller and in packing Jobs, in `Mi`, such as `32Mi`. Needs Kubernetes 1.32. Empty: that of the node
  sendBuffer: ""
  # Namespaces in which the hub may read the Secrets that ModelDistributions name, and run packing Jobs. Empty: see `hub.clusterWide`
  secretNamespaces: []
  # Whether an empty `hub.secretNamespaces` means all namespaces. With `false`, it means none
  clusterWide: true
  # Other addresses for registries and OSS endpoints, such as `{oss-cn-hangzhou.aliyuncs.com: "https://proxy.example.com"}`
  reach: {}
  engine:
    # How the hub reaches its clusters: `direct`, with the credentials of `shoal cluster add`, or through [`karmada`](../../docs/karmada.md)
    name: direct
    # Name of a Secret in this namespace with the engine's kubeconfig, under the key `kubeconfig`
    secret: ""
    # API group of the engine's policies. Empty: `policy.karmada.io`. ACK One documents `policy.one.alibabacloud.com`
    policyGroup: ""
  roles:
    # Namespaces whose ModelDistributions may use the roles of hub, packing Jobs and mirrors for buckets and ECR. `["*"]`: all. With `hub.packer=job`, the namespaces must exist
    namespaces: []
    # The same for ACR
    acrNamespaces: []
    # Endpoints of buckets that get a role's credentials besides the cloud's own, such as `https://files.example.com` or `https://*.s3.example.com`
    endpoints: []

member:
  # Whether models are delivered to this cluster. `false` installs only the hub. If peers ran here before, the nodes keep their files unless you uninstall Shoal first
  enabled: true
  # Whether Shoal [creates the namespaces](../../docs/clusters.md#namespaces) that models name and this cluster lacks. It never deletes one
  createNamespaces: false

byName:
  # Namespaces whose Pods may [name models in the annotation `shoal.dev/use`](../../docs/by-name.md). They have to exist. `["*"]`: all but `kube-*` and Shoal's own. `auto`: the same, [if this installation can serve them](../../docs/by-name-limits.md#namespaces). `[]`: none, and Shoal gets no rights for it
  namespaces: auto
  # Patterns of the sources that these Pods may name, such as `hf://Qwen/*` or `s3://models/*`. `*` matches any characters. A namespace's own images in the built-in registry need none
  models: ["hf://*", "modelscope://*"]
  # Default of the option `weights` for new Pods. `one` [leaves out second copies of the weights](../../docs/files.md#one-copy-of-the-weights), `all` keeps them
  weights: all
  # Whether an annotated Pod is refused in other namespaces and while admission is down, so that [it never runs without its model](../../docs/by-name-limits.md#while-shoal-is-down). Before Kubernetes 1.30, Shoal evicts such Pods instead
  enforce: true
  # Whether nodes fetch a model from Hugging Face or ModelScope [before it is packed](../../docs/first-pod.md). The first Pod then starts sooner
  drafts: true
  # How many such models each namespace may have
  maxModels: 10
  # Size of these models together, in each namespace. Of two versions of a model, only the larger counts
  maxSize: 100Gi
  # How long such a model keeps its room in the built-in registry without a Pod. Afterwards, it [goes if another model needs that room](../../docs/by-name-limits.md#unused-models)
  idleTime: 24h
  # How many [freed models](../../docs/by-name-limits.md#unused-models) of each namespace keep their commit. 0: unused models are deleted, and their next Pod gets the newest commit
  maxIdleModels: 100
  # How long after its last Pod the image that `shoal refresh` has replaced keeps its room, if it is a last copy. `0s`: such images go with their last Pod
  undoTime: 24h
  # Endpoint for `hf://`, such as a mirror. Empty: Hugging Face itself
  huggingFaceEndpoint: ""
  # Endpoint for `modelscope://`. Empty: ModelScope itself
  modelScopeEndpoint: ""
  # Other endpoints that an annotation may name, such as `http://minio.storage.svc:9000`
  endpoints: []
  # Whether annotations may use the cloud roles that `hub.roles.namespaces` allows in their namespace
  roles: false
  onlineEndpoint:
    # Whether online Pods, and those that use ModelScope's library, get [a sidecar that keeps their commit when a branch moves](../../docs/online-pods.md)
    enabled: true
    # CPU request of that sidecar, and its limit if its container has one. With `100m`, such Pods start two seconds later
    cpu: 250m
    # Memory request and limit of that sidecar, at least `64Mi`
    memory: 128Mi
  registry:
    # `HOST[:PORT][/PATH]` of [your own registry for these models](../../docs/by-name-fleet.md), which clusters can share. Empty: the built-in registry
    prefix: ""
    # Name of a Secret in this namespace with which the controller reads, writes and deletes there
    secret: ""
    # Name of a Secret in this namespace with which mirrors read there
    pullSecret: ""
    # Whether controller and mirrors log in with the roles of `cloudIdentity` instead of these Secrets. For Amazon ECR and enterprise instances of ACR. The role of a node is never used
    workloadIdentity: false
    # With `workloadIdentity` and ACR: ID of the instance, such as `cri-kmsiwlxxdcvaduwb`
    instanceId: ""
    # UID that names this cluster's folder there. Set it to [take over the models of a lost cluster](../../docs/recovery.md#models-in-a-fleets-registry). Empty: that of the namespace kube-system
    cluster: ""

sharedEndpoint:
  # Whether the mirrors cache Hugging Face and ModelScope for Pods whose `HF_ENDPOINT` or `MODELSCOPE_ENDPOINT` names the Service `shoal-endpoint`. `byName.models` limits the models, and `byName.huggingFaceEndpoint` and `byName.modelScopeEndpoint` are the sources. A [NetworkPolicy](../../docs/ports.md#the-shared-endpoint) admits only `byName.namespaces`
  enabled: false
  # Secret (type `kubernetes.io/tls`) in this namespace with its certificate. Mirrors do not start until it exists. Empty: plain HTTP
  tlsSecret: ""
  # Whether it accepts tokens over plain HTTP, where others on the network can read them
  plainTokens: false
  # Address that clients use, if the certificate has another name. Empty: `http://shoal-endpoint.NAMESPACE.svc`, or `https://` with `tlsSecret`
  url: ""

tenants:
  # Whether the roles `view`, `edit` and `admin` may [read the ModelDistributions of their namespace](../../docs/tenants.md). With `false`, bind the ClusterRole `shoal-model-reader` yourself
  aggregateToView: true

compileCaches:
  # Namespaces whose Pods may [name a compile cache in the annotation `shoal.dev/cache`](../../docs/compile-caches.md). They have to exist. `["*"]`: all. Empty: none, and Shoal gets no rights for it
  namespaces: []

signatures:
  # [Who must have signed](../../docs/signatures.md) the models that Pods of this cluster mount. A rule has `namespaces` (names, `PREFIX*` or `*`), and `keys` in PEM or `identities` (`issuer`, and `subject` or `subjectPattern`). Also possible are `mode: warn` and `allowImageVolumes: true`. Empty: nothing is checked
  rules: []
  # Sigstore's trusted root, which `identities` need. Set it with `--set-file signatures.trustedRoot=trusted_root.json`
  trustedRoot: ""
  signing:
    # Secret in this namespace with `cosign.key`, and `cosign.password` if it is encrypted. The hub signs the models that match both lists below. Empty: it signs nothing
    keySecret: ""
    # Namespaces whose ModelDistributions it signs: names, `PREFIX*` or `*`
    namespaces: []
    # Patterns of the sources that it signs, such as `oss://models/released/*`, `hf://Qwen/*` or `upload`. A source with an endpoint of its own needs it here: `s3://models/* endpoint=https://minio.example.com`
    sources: []

steering:
  # Whether new Pods [prefer the nodes that have their model](../../docs/scheduling.md)
  enabled: true
  # Whether the controller also nominates a node for each such Pod. Use it if more than 100 nodes fit your Pods. Needs Kubernetes 1.27
  strong: false
  # Whether the scheduler still spreads such Pods over nodes and zones by default. Fewer of them then start where the model is
  keepSpreading: false
  # Whether a webhook changes the Pods even on Kubernetes 1.36 or later, where admission policies can. Use it if other webhooks add the volumes
  webhook: false
  # Whether a `required` Pod that fits on no node gets a [placeholder Pod](../../docs/scheduling.md#autoscalers), for which an autoscaler adds a node. The controller then creates Pods in this namespace. Needs Kubernetes 1.30
  placeholders: true

placeholders:
  # Additional labels of the Pods of `steering.placeholders`
  podLabels: {}
  # Additional annotations of these Pods
  podAnnotations: {}
  # Their `limits` and `requests`, where the Pod for which they stand has none. A limit without a request requests nothing
  resources: {}
  # Taints that the placeholder which keeps a node during a download tolerates. All others have the tolerations of their Pod
  tolerations:
  - operator: Exists
  # Whether Shoal's policy admits placeholders to which a webhook has added [unprivileged sidecars](../../docs/cluster-rules.md#sidecars)
  allowSidecars: false

forwarder:
  # Whether the API server reaches the webhooks and the controller through Pods with `hostNetwork`. Use it [if it cannot reach the addresses of Pods](../../docs/cluster-rules.md#if-the-api-server-cannot-reach-pods). These Pods take the values of `controller`, and by default have its `nodeSelector` and `tolerations`
  enabled: false
  # Number of these Pods. Each needs a node of its own
  replicas: 2
  ports:
    # Port on their nodes that leads to the controller's webhook
    webhook: 7080
    # The same for the standby's webhook
    standby: 7081
    # The same for the controller's list of nodes, which `shoal doctor` and the dashboard read
    controller: 7082
    # Port of their probes, on the nodes' loopback address
    admin: 7083

fluid:
  # Whether models can have `volume: Fluid`. This has an effect only if the cluster has Fluid when Helm runs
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

controller:
  # Labels of the nodes that can run it. This and the following values of `controller` also exist for `registry`, `tracker`, `mirror`, `peer`, `jobs` and `uninstall`
  nodeSelector: {}
  # Taints that it tolerates. Controller, registry, tracker and mirrors always leave a lost node after 10 seconds
  tolerations: []
  # Affinity of its Pod
  affinity: {}
  # How its Pods are spread. Empty: mirrors spread over nodes and zones. Not for `peer`
  topologySpreadConstraints: []
  # Priority class of its Pod, or `""` for none. The default for `peer` is `system-node-critical`; `jobs` and `uninstall` have none
  priorityClassName: system-cluster-critical
  # Requests and limits, on top of the [default requests](../../docs/operations.md#cpu-and-memory)
  resources: {}
  # Additional environment variables, as in a container
  env: []
  # Additional arguments of its [command](../../docs/commands.md), such as `[--verbose]`
  extraArgs: []
  # Annotations of the Deployment, StatefulSet, DaemonSet or Job. Not for `jobs`
  annotations: {}
  # Additional labels of its Pod
  podLabels: {}
  # Additional annotations of its Pod
  podAnnotations: {}
  # Annotations of its ServiceAccount. For `jobs`, that is `shoal-pack` in the namespaces of `hub.roles.namespaces`
  serviceAccountAnnotations: {}

registry:
  # Whether the hub runs the [built-in registry](../../docs/built-in-registry.md), for models that name no other one. It runs on the nodes of `controller.nodeSelector` and `controller.tolerations`, unless it has its own
  enabled: true
  storage:
    # Size of its volume. You can raise it later if the StorageClass allows that. It does not limit the disk of a node. Empty: a new volume gets 100Gi, or where Pods may name models [room for twice `byName.maxSize`](../../docs/by-name-limits.md#large-models)
    size: ""
    # Least size of a new volume while `size` is empty. Empty: 100Gi. Unlike `size`, it never changes an existing volume
    initialSize: ""
    # StorageClass of its volume. Empty: the default class of the cluster, else the disk of a node
    className: ""
    # Whether a new volume is [on the disk of a node](../../docs/built-in-registry.md#choose-a-fast-volume), even if the cluster has a default StorageClass. A local NVMe disk is fast, but the registry then depends on that node
    nodeDisk: false
  bucket:
    # Folder [in a bucket](../../docs/registry-bucket.md) that it uses instead of a volume, such as `s3://my-bucket/shoal` or `oss://my-bucket/shoal`
    url: ""
    # Region of the bucket. Amazon S3 needs it, and so does OSS without `endpoint`
    region: ""
    # Address of a store other than Amazon S3, such as `https://s3.example.com` or `https://s3.oss-cn-hangzhou-internal.aliyuncs.com`
    endpoint: ""
    # Secret in this namespace with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, or for `oss://` with `OSS_ACCESS_KEY_ID` and `OSS_ACCESS_KEY_SECRET`. Empty: the role of the ServiceAccount `shoal-registry`
    secret: ""
    # How much it may store in the bucket. Empty: 10Ti
    limit: ""
    # Whether it first [copies the images of its volume](../../docs/registry-bucket.md#move-from-a-volume-to-a-bucket) to the bucket
    copyVolume: false
  # How much of its volume it leaves free, as a share or in bytes. Empty: `peer.keepFree`. Use `1GiB` for a volume that nothing else uses
  keepFree: ""
  # Groups that may connect to it through the API server, to upload, sign or pull a model. These also need the right to create ModelDistributions
  uploadGroups: ["system:authenticated"]

tracker:
  # How many nodes all clusters of the region may have. See [limits](../../docs/operations.md#limits-of-a-region)
  maxNodes: 5000
  # How many models each cluster may have, with adapters
  maxModels: 10000
  # How many different layers the nodes of the region may share
  maxSwarms: 65536
  # Limit of the memory that records which node has which piece. It is not reserved
  swarmMemory: 4Gi

# The values of `controller`, for the Pod that [admits annotated Pods while the controller is down](../../docs/by-name-limits.md#while-shoal-is-down). By default, it has the controller's nodes, priority and Pod metadata. It always has the controller's ServiceAccount
standby: {}

jobs:
  # Names of Secrets with which the nodes pull Shoal's image for packing Jobs (`hub.packer=job`). They have to be in the namespace of each ModelDistribution
  pullSecrets: []

uninstall:
  # Whether the chart has the hook that restores the nodes before `helm uninstall`. Turn it off if your tool applies hooks like other objects, as `helm template \| kubectl apply` does
  enabled: true

mirror:
  # Number of mirrors. Each stores a part of the models
  replicas: 1
  storage:
    # Size of the volume of each mirror, such as `500Gi`. Empty: the mirror uses the disk of its node, and starts empty on another node. To change size or class later, first delete the StatefulSet `shoal-mirror`; the mirrors then start empty
    size: ""
    # StorageClass of these volumes. Empty: the default class of the cluster
    className: ""
  # Registries that need a login, another address or a limit, such as `{name: registry.example.com, secret: NAME}` with a pull Secret of this namespace. Also possible are `address`, `ca` (a certificate authority in PEM), `clientCertSecret` (a Secret of the type `kubernetes.io/tls`), `insecure`, `rate`, `acr` and `ecr`, see docs/mirror.md. Other registries of models need no entry. Ordinary images come through Shoal only from these registries and from those of models
  upstreams: []
  # Other addresses for registries and for the OpenAPI of ACR, as in `hub.reach`
  reach: {}

peer:
  # Folder for models on each node. Image volumes and images that containerd has pulled take no additional space if it is in the same mount as `peer.containerd.root`. If that folder is a mount itself, use one inside it, such as `/var/lib/containerd/shoal`
  dir: /var/lib/shoal
  # Folders that were `peer.dir` earlier. Peers [take their models and uploads over](../../docs/platforms.md#another-folder-for-models). `helm upgrade` finds them by itself, but `helm template` and Argo CD do not
  previousDirs: []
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
    # Whether peers have containerd's socket, and the node's `/etc` and `/var/lib`. With `false`, they serve only claims and inline volumes. See [security](../../docs/security.md)
    enabled: true
    # For one upgrade on the way to `enabled: false`: an init container removes Shoal's settings and snapshots from containerd. See [claims only](../../docs/platforms.md#claims-only)
    restore: false
    # Whether containerd pulls images through Shoal. `false` and `helm uninstall` restore its files. See [containerd](../../docs/containerd.md)
    configure: true
    # Configuration file of containerd on each node. Empty: `/etc/containerd/config.toml`
    configFile: ""
    # Folder with containerd's settings for registries. Empty: the `config_path` of its configuration
    configPath: ""
    # Data folder of containerd. Empty: `/var/lib/containerd`
    root: ""
    # Socket of containerd, for image volumes and engines' images. Empty: `/run/containerd/containerd.sock`
    socket: ""
    # Registries that containerd pulls through Shoal, such as `[docker.io]`. Empty: all
    registries: []
  gossip:
    # Whether peers find each other without the tracker. See [ports](../../docs/ports.md)
    enabled: true
    # Port of the gossip on each node, TCP and UDP
    port: 7076
    # Port on each node at which peers ask each other about their models
    apiPort: 7075
  # How many models a [volume with a selector](../../docs/adapters.md) may show
  maxSelectedModels: 256
  # Whether nodes [check the sha256 of each layer](../../docs/security.md#how-a-node-checks-a-model) right after its
  # download. That takes about one more CPU second for each GiB
  alwaysHashLayers: false
  # Whether `helm uninstall` leaves the models on the nodes' disks
  keepModels: false

cloudIdentity:
  controller:
    # Annotations of the ServiceAccount `shoal-controller`, such as `eks.amazonaws.com/role-arn` or `pod-identity.alibabacloud.com/role-name`. See docs/logins.md#cloud-roles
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
  # Proxy for HTTPS requests to registries, sources and other clusters, such as `http://proxy.example.com:3128`. Shoal's components always reach each other directly. Users of a namespace with a packing Job can read it
  https: ""
  # The same for plain HTTP requests
  http: ""
  # Hosts, domains and address ranges that are reached directly. The API server, names that end in `.svc` or `.cluster.local`, and the clouds' metadata services always are
  noProxy: []

certificates:
  # Secret (type `kubernetes.io/tls`) in this namespace with the certificate authority that all clusters of a region share. Empty: Shoal creates its own authority
  existingCA: ""
  # How long a certificate is valid, at least `2m`. Shoal renews certificates in time
  life: 24h
  # Further certificate authorities in PEM, for registries, buckets and proxies. Set it with `--set-file certificates.extraCAs=ca.crt`
  extraCAs: ""

metrics:
  # Whether all components, including the peers on the addresses of their nodes, serve their metrics on a port that has nothing else. It has no TLS and no login. See [monitoring](../../docs/monitoring.md)
  enabled: false
  # That port
  port: 7078
  # Whether the chart has a PodMonitor for the Prometheus Operator
  podMonitor: false
  # Whether the chart has a PrometheusRule with [alerts](../../docs/monitoring.md#alerts)
  alerts: false
  # Additional labels of these two, by which your Prometheus selects them, such as `{release: kube-prometheus-stack}`
  labels: {}
  # Whether the chart has a ConfigMap with a dashboard, for the sidecar of Grafana's chart
  dashboard: false
  # Labels by which that sidecar finds it
  dashboardLabels:
    grafana_dashboard: "1"

networkPolicy:
  # Whether NetworkPolicies admit only Shoal's own traffic to controller, registry, tracker and mirrors. They also make Shoal work in a namespace that denies all traffic
  enabled: false
  # Address ranges from which the nodes of the region connect, and the API server for `shoal dashboard`. Empty: all addresses; callers still need a certificate. Leave it empty with Cilium, whose ranges do not match nodes by default
  nodeCIDRs: []
  # Who may read metrics on port 7079 and on `metrics.port`, as in the `from` of a NetworkPolicy. Empty: nobody
  metricsFrom: []

resourceQuota:
  # Whether the namespace gets a quota without limits for the system's priority classes. GKE creates no Pod of these classes without it
  enabled: true

crds:
  # Whether Helm installs and upgrades the CustomResourceDefinitions
  enabled: true
  # Whether `helm uninstall` leaves them, and with them all ModelDistributions
  keep: true
