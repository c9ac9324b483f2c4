# The source of docs/reasons.md. Each entry has a text, which a table of its reasons follows.
#   in:    the conditions, or the object and type of the Event
#   who:   nobody, owner, operator or either
#   do:    what that person does. The word remedy stands for the text of stuck.Remedy, which messages and alerts have.
- text: |
    # Reasons in statuses and Events

    <!-- Written by make generate: change cmd/internal/reference/reasons.yaml instead. -->

    A reason is the one word with which Shoal names a state or a problem, such as `SourceFailed`. You see reasons in the
    conditions of Shoal's objects, in the Events of Pods and nodes, in the output of commands, and in the labels of
    alerts. Search this page for the word to learn what it means, and who has to act. The message beside a reason has the
    details of your case.

    For example, this model names a revision that its source does not have:

    ```text
    $ kubectl get mdist tiny-v1 --output jsonpath='{range .status.conditions[*]}{.type} {.status} {.reason}{"\n"}{end}'
    SourceResolved False SourceFailed
    Packaged False Failed
    Synced False Waiting
    Distributed False Waiting
    Preloaded True NoneWanted
    Ready False Incomplete
    Healthy True Done
    Stalled True SourceFailed
    ```

    The first condition that is false has the cause, and the later ones follow from it.
    [The table of problems](#problems-of-a-model) says that the model's owner corrects `SourceFailed`. The tables use
    these names:

    - The **owner** wrote the ModelDistribution or the Pod, and needs rights only in its namespace.
    - The **operator** installed Shoal, and can change its Helm values, the nodes and the clusters of the hub.
    - With **either**, the message says whose object is wrong.

    Shoal keeps trying after every problem, so you need not restart anything after a correction.

    ## Types of conditions

    | type | of | it is true when |
    |---|---|---|
    | `SourceResolved` | ModelDistribution | the source was listed, and its revision is fixed |
    | `Packaged` | ModelDistribution | one registry has the complete image |
    | `Synced` | ModelDistribution | all registries have the image |
    | `Distributed` | ModelDistribution | all chosen clusters have their ModelReplica |
    | `Durable` | ModelDistribution | the image outlasts the loss of a node. It exists only if the built-in registry has the only copy |
    | `VolumesReady` | ModelReplica | the claims (PVCs) are bound, and nodes can mount them |
    | `ImageReadable` | ModelReplica | the region's mirror can read the image |
    | `Signed` | both | the registries have an accepted signature. A ModelReplica has it only while nodes miss one |
    | `Preloaded` | both | all nodes that should preload the model have it. `Ready` does not wait for that |
    | `Healthy` | both | mirrors, tracker and peers work, and no Pod waits in vain. It can be false while `Ready` is true |
    | `Ready` | ModelDistribution, ModelReplica, ModelDelivery | Pods can use the model, or the cluster has carried out a ModelDelivery. An idle model lacks it |
    | `Stalled` | all three kinds | a problem has kept the object from `Ready` for some time. Until then, it is `Unknown` |
    | `Reconciling` | ModelDistribution | a refresh is under way. Otherwise it is missing |

    `Ready` and `Stalled` often repeat the reason of the condition that they wait for. [GitOps](gitops.md) says when
    `Stalled` becomes true.

    Conditions also cause Events on their object. When one becomes true, the Event has its type as the reason, such as
    `Packaged`. When one has a new problem, the Event's reason is the type followed by the condition's reason. So for the
    Event `SourceResolvedSourceFailed`, look up `SourceFailed`.

    ## States that are no problem
  reasons:
  - {name: Done, in: most conditions, who: nobody, means: The condition is true.}
  - {name: NoneWanted, in: "`Preloaded`", who: nobody, means: "The spec has no `preloadConfig`, so no node has to preload the model."}
  - {name: NotRequired, in: "`Signed`", who: nobody, means: "The hub does not sign this model, and no rule asks for a signature."}
  - {name: InProgress, in: most conditions, who: nobody, means: "Shoal is listing, packing, copying, signing or preloading the model."}
  - name: Waiting
    in: most conditions
    means: An earlier step has to end first, or a component has not reported yet.
    who: nobody
    do: If it lasts, check what the message names.
  - name: Incomplete
    in: "`Ready`, `Signed`"
    means: >-
      For `Ready`, an earlier condition is not true, or a cluster is not ready. For `Signed`, nodes refuse the model in
      some of its namespaces.
    who: nobody
    do: Look at the condition or cluster that the message names. It may have a problem.
  - name: Queued
    in: "`SourceResolved`, `Packaged`"
    means: Shoal is working on as many models of this kind as it does at a time. The message names [the queue](many-models.md#queues).
    who: nobody
  - name: SourcePauses
    in: "`SourceResolved`, `Packaged`"
    means: The source limits the rate of requests, or fails. The message says until when Shoal waits.
    who: nobody
    do: A token raises the limits of a model hub.
  - name: Paused
    in: most conditions
    means: "`spec.paused` is true, so Shoal starts nothing new."
    who: owner
    do: Set it to false to continue.
  - {name: Idle, in: "`Packaged`", who: nobody, means: "No Pod uses a model that Pods have named, and its image has made room for another model. The next Pod brings it back."}
  - {name: Refreshing, in: "`Reconciling`", who: nobody, means: "`shoal refresh` is moving the model to other files. Until then, Pods get the present ones."}
  - name: NoClusters
    in: "`Distributed`"
    means: >-
      If the condition is true, the spec names no clusters, and the model is only in its registries. If it is false, no
      cluster of the hub matches `targets.clusters`.
    who: either
    do: If it is false, correct `targets.clusters`, or add a cluster with `shoal cluster add`.
  - name: NoNodes
    in: "`Preloaded`"
    means: No node can preload the model, as in a pool that has scaled to zero. It raises no alert.
    who: nobody
    do: If the pool has nodes, correct `preloadConfig.nodeSelector`, or their labels.
  - name: TooFewNodes
    in: "`Preloaded`"
    means: All matching nodes have the model, but they are fewer than `preloadConfig.nodeCount`. It raises no alert.
    who: nobody
    do: If the pool is not meant to be so small, add nodes, or check that they run Shoal's peer.
  - {name: Deleting, in: "`Ready`, `VolumesReady`, `Preloaded`", who: nobody, means: "The object is being deleted. The message says what that waits for."}
  - name: InUse
    in: "`VolumesReady`"
    means: The model is deleted, and its claims stay for the Pods that still use them.
    who: owner
    do: End the Pods that the message names, or wait for them.
- text: |
    ## Problems of a model
  reasons:
  - name: SourceFailed
    in: "`SourceResolved`"
    means: The bucket, model hub, image or claim cannot be read. It may lack the path or revision, refuse the login, or be down.
    who: owner
    do: Correct `modelSource` or its Secret as the message says.
  - name: NeedsRefresh
    in: "`SourceResolved`"
    means: No registry has the image of a model that Pods name, and [its source has lost the files](by-name-limits.md#unused-models). Pods wait, because they must not get other files under the same name.
    who: owner
    do: Put the files back, or move to the present ones with the `shoal refresh` command of the message.
  - name: SecretUnusable
    in: "`SourceResolved`, `ImageReadable`"
    means: A Secret is missing, lacks the expected keys, or may not be read by the hub.
    who: either
    do: Create or correct the Secret. Only the operator can let the hub read a namespace's Secrets.
  - name: Refused
    in: "`SourceResolved`, `Packaged`"
    means: Another ModelDistribution pushes other files to the same image, and came first.
    who: owner
    do: Choose another `modelVersion` or registry, or delete one of the two objects.
  - name: Failed
    in: most conditions
    means: >-
      The step of this condition has failed. For example, a registry refuses a push or a pull, a cluster refuses the
      ModelReplica, a claim cannot be created, or a node cannot preload.
    who: either
    do: Follow the message. `shoal explain NAME` finds the first step that has failed.
  - name: BuiltInRegistry
    in: "`Healthy`"
    means: The built-in registry is turned off, does not answer, or has a problem with its storage.
    who: operator
    do: Follow the message, and see [the built-in registry](built-in-registry.md).
  - name: RegistryFull
    in: "`status.problem`"
    means: The built-in registry has no room for the model's image.
    who: either
    do: Delete models, or give [the built-in registry](built-in-registry.md) more room. The message says how much is missing.
  - name: NodeDisk
    in: "`Durable`"
    means: The only copy of the image is on the disk of one node. Pods can use the model.
    who: operator
    do: Give the built-in registry a storage class or a bucket, above all for uploaded models.
  - name: ImagesFailed
    in: "`Preloaded`"
    means: Nodes do not get the container images of `preloadConfig.images`.
    who: owner
    do: Correct the names of the images, or `preloadConfig.imagePullSecret`.
  - name: NotSigned
    in: "`Signed`, `Ready`, nodes in a status, Pod (Warning)"
    means: An enforced signature rule refuses the model, so no new Pod gets it.
    who: either
    do: remedy
  - name: NotCopied
    in: "`Signed`"
    means: The model is signed, but a registry does not get the signature.
    who: owner
    do: Correct the login or the registry that the message names.
  - name: NotEnforced
    in: "`Signed`"
    means: A signature is missing, and Pods start without it, because no rule enforces it.
    who: owner
    do: Sign the model before the rule is enforced. See [signatures](signatures.md).
  - name: VolumeNotChecked
    in: "`VolumesReady`"
    means: Signatures are enforced in a namespace, and nodes cannot check them for an image volume or for Fluid.
    who: owner
    do: Set `targets.clusters.volume` to `CSI`.
  - name: NoImageVolumes
    in: "`VolumesReady`"
    means: The spec asks for an image volume, which the cluster's Kubernetes or container runtime does not support.
    who: either
    do: Set `targets.clusters.volume` to `CSI`, or upgrade what the message names.
  - name: NoFluid
    in: "`VolumesReady`"
    means: The spec asks for a volume of Fluid, and Fluid or Shoal's profile for it is missing.
    who: operator
    do: Install Fluid, and run `helm upgrade` for Shoal. Or let the owner choose the volume `CSI`.
  - name: Uninstalled
    in: "most conditions, the Job `shoal-uninstall` (Normal)"
    means: Shoal was uninstalled, so no controller writes this status. The Job's Event has the report of the uninstallation.
    who: operator
    do: Install Shoal again, or delete the object.
- text: |
    ## Problems of a cluster or region
  reasons:
  - name: DriverMissing
    in: "`VolumesReady`, Node (Warning)"
    means: No node has Shoal's CSI driver, which mounts models. As an Event, this node's kubelet has not registered it.
    who: operator
    do: Check that the Pods of the DaemonSet `shoal-peer` run, and the Helm value `peer.kubeletDir`.
  - name: TrackerUnreachable
    in: "`ImageReadable`, `Preloaded`"
    means: The region's tracker does not answer, so the condition is not known.
    who: nobody
    do: If it lasts for a minute, `Healthy` gets the reason `NoTracker`.
  - name: NoTracker
    in: "`Healthy`"
    means: The tracker has not answered for a minute. The other conditions may be outdated.
    who: operator
    do: Check the tracker's Pod in the cluster of the region, and the Helm value `region.tracker`.
  - name: NoMirror
    in: "`ImageReadable`, `Healthy`"
    means: No mirror reports to the tracker, so a node can get a model only from another node.
    who: operator
    do: Check the mirror's Pod. If it is Pending, correct its `nodeSelector`, `tolerations`, `resources` or `storage`.
  - name: MirrorFull
    in: "`Healthy`, `ImageReadable`"
    means: A mirror can store nothing more, because its disk is full or fails. It only passes data on.
    who: operator
    do: Free space on its disk, or [delete the mirrors](operations.md#the-mirrors-disk) and then raise the Helm value `mirror.storage.size`. If the message names an error of the disk, [check or replace the disk](operations.md#if-the-mirrors-disk-fails).
  - name: PeersDown
    in: "`Preloaded`"
    means: The peer of a node that should preload the model has been silent for a minute.
    who: operator
    do: Check the node's Pod of the DaemonSet `shoal-peer`.
  - name: PeersUnreachable
    in: "`Healthy`, Node (Warning)"
    means: A node cannot exchange data with other nodes, so it reads more from the mirror.
    who: operator
    do: Follow the message, which names [the likely cause](not-ready.md#a-node-does-not-share), such as a closed port, a firewall that resets connections, or a wrong MTU.
  - name: TooManyNodes
    in: "`Healthy`"
    means: The region has more nodes than its tracker accepts, and the status leaves the others out.
    who: operator
    do: Follow the message, which names the limit.
  - name: PodsStuck
    in: "`Healthy`"
    means: Pods wait for the model without progress.
    who: either
    do: The Events of these Pods have one of the [reasons of stuck Pods](#stuck-pods-and-preloads).
  - name: PodUnserved
    in: "`Healthy`"
    means: "Pods with `shoal.dev/schedule: required` stay Pending, because no node has the model or will get it."
    who: either
    do: Add a node with room for the Pod, correct what the message names, or create the Pod without that label.
  - name: StaleLabel
    in: "`Healthy`"
    means: A node has the label for the model, but its peer does not report the model. New `required` Pods can wait there.
    who: operator
    do: Run `shoal doctor`, and cordon the node until it is repaired.
  - name: NoSteering
    in: "`Healthy`"
    means: >-
      Shoal's webhook does not work, or Shoal may not change the model's claim. New Pods may not prefer the nodes with
      the model. Without the webhook, they also get no model by their annotation.
    who: operator
    do: Let the API server reach the controller, or allow the change that the message names.
  - name: MissedNodes
    in: "`Healthy`"
    means: In the last hour, Pods started on nodes without the model, although nodes with it had room.
    who: operator
    do: Set the Helm value `steering.strong=true`.
  - name: SecretNotDeleted
    in: "`Healthy`"
    means: A cluster has a pull Secret that the model does not need any more, and the hub cannot delete it.
    who: operator
    do: Give the hub the rights of the ServiceAccount `shoal-hub` in that cluster.
- text: |
    ## The hub's connection to a cluster

    `shoal cluster list` shows these reasons in its column `STATUS`. A model that cannot become Ready for one of them has
    it in its condition `Stalled`. Its other conditions say `ClusterUnreachable` or `Failed`, with the same message. A
    model that a cluster already has keeps working there. [Clusters](clusters.md) explains how a hub connects.
  reasons:
  - {name: ClusterConnecting, in: "the list, `Stalled`", who: nobody, means: "The hub has just begun to connect, and has no answer yet."}
  - name: ClusterUnreachable
    in: "the list, `Distributed`, `Ready`, `Healthy`, `Stalled`"
    means: The cluster's API server does not answer, fails, or has a certificate that the hub does not trust.
    who: operator
    do: If it lasts, check that the cluster runs, that the hub reaches it, and the CA in the cluster's Secret.
  - name: ClusterDenied
    in: "the list, `Stalled`"
    means: The hub's credentials for the cluster are wrong, have expired, or lack rights.
    who: operator
    do: Renew them with `shoal cluster add`, or give them the rights of the ServiceAccount `shoal-hub`.
  - name: ClusterInvalid
    in: "the list, `Stalled`"
    means: The hub cannot use the Secret that describes the cluster.
    who: operator
    do: Correct the Secret as the message says, or add the cluster again.
  - name: ShoalNotInstalled
    in: "the list, `Stalled`"
    means: The cluster answers, but lacks Shoal's CRDs or namespace.
    who: operator
    do: Install Shoal's chart in that cluster.
  - name: EngineUnavailable
    in: "the list, `Stalled`"
    means: Karmada or ACK One, through which the hub reaches its clusters, does not work or lists no clusters.
    who: operator
    do: Check the engine's API server, and the hub's credentials for it.
  - name: ClusterUnknown
    in: "`Distributed`, as `Failed`"
    means: The spec names a cluster that the hub does not have.
    who: either
    do: Correct the name in `targets.clusters`, or add the cluster.
  - name: ObjectForeign
    in: "`Distributed`, as `Failed`"
    means: The cluster has a ModelReplica or Secret with the same name that another hub or a person has made.
    who: operator
    do: Delete that object, or take over from a lost hub as the message says. See [recovery](recovery.md).
- text: |
    ## Events of ModelDistributions

    Besides the [Events of conditions](#types-of-conditions), a ModelDistribution can get these warnings. The last four
    come when it is deleted, and the controller also logs them.
  reasons:
  - name: NoHub
    in: Warning
    means: This cluster packs only the models that Pods name, so it ignores the object.
    who: owner
    do: Create the ModelDistribution in the cluster of the hub.
  - name: DeprecatedField
    in: Warning
    means: The spec uses the earlier name of a field, which keeps working.
    who: owner
    do: Use the name in the message.
  - name: PackingWarning
    in: Warning
    means: The packing has noticed something without failing, such as a pattern that matches no file.
    who: owner
    do: Read `status.warnings`, and check that the model has the files that you expect.
  - name: RecordNotWritten
    in: Warning
    means: The hub cannot write the annotation with the model's revision, so a backup of the object will lack it.
    who: operator
    do: Change the admission policy that refuses the annotation.
  - name: UndoImageFreed
    in: Warning
    means: A model needs room in the built-in registry, and fits only without an image that a refresh has replaced, and whose `byName.undoTime` is over or which the next refresh replaces anyway. The source cannot give that image again, so an undo will fail.
    who: operator
    do: To keep such images longer, raise `byName.undoTime`, or give the registry more room.
  - name: StillInUse
    in: Warning
    means: Pods still use the deleted model. Its ModelReplica and claims stay until they have ended.
    who: owner
    do: End the Pods, or wait for them.
  - name: ClusterGivenUp
    in: Warning
    means: The ModelReplica of a cluster could not be deleted within ten minutes. The hub keeps trying.
    who: operator
    do: Restore the hub's connection to that cluster.
  - name: ImagesGivenUp
    in: Warning
    means: "With `deletionPolicy: Delete`, tags could not be deleted within ten minutes."
    who: owner
    do: Delete the tags of the message in the registry.
  - name: ImageRetained
    in: Warning
    means: The image of a deleted model [stays in the built-in registry](built-in-registry.md#retained-images) even if its room is needed, because Shoal could not pack it again.
    who: owner
    do: If you no longer need its files, run the `shoal delete-image` command of the message.
- text: |
    ## Events of Pods

    `kubectl describe pod NAME` shows them. `shoal explain` reads them, and says what delays a Pod.
  reasons:
  - {name: ModelPreparing, in: Normal, who: nobody, means: "The model of the annotation `shoal.dev/use` is being packed and brought to this cluster. The scheduler meanwhile reports a missing claim, which is normal."}
  - {name: ModelDownloading, in: Normal, who: nobody, means: The Pod's node is downloading the model.}
  - {name: ModelArrived, in: Normal, who: nobody, means: "The node has the model, and the kubelet mounts it with its next try."}
  - name: ModelFilesLeftOut
    in: Normal
    means: Shoal has packed only [one copy of the weights](files.md#one-copy-of-the-weights), or one quantization.
    who: nobody
    do: If the Pod needs other files, the message says how to get them.
  - name: ModelWarning
    in: Warning
    means: The packing has [a warning](files.md#follow-the-warnings), something in the Pod may keep its program from finding the model, or admission has [corrected the Pod](by-name.md#what-admission-corrects).
    who: owner
    do: Follow the message if the Pod does not work.
  - name: ModelFailed
    in: Warning
    means: The model of the annotation has one of the [problems of a model](#problems-of-a-model) or cluster. Shoal tries again within a minute. It also appears in [a namespace that was created again](tenants.md#delete-or-recreate-a-namespace).
    who: either
    do: Follow the message. A private model needs `secret=NAME` in the annotation.
  - name: ModelRefused
    in: Warning
    means: The annotation is invalid, or Shoal's values `byName` do not allow this namespace or source. Shoal then does nothing for the Pod.
    who: either
    do: Correct the annotation, or ask the operator to allow it. See [models by name](by-name.md).
  - name: ModelOverLimit
    in: Warning
    means: The model does not fit into [the limits of its namespace](by-name-limits.md#large-models), or into the built-in registry. The Pod waits until there is room.
    who: either
    do: End Pods with other models, or ask the operator to raise the limit that the message names.
  - name: ModelNameTaken
    in: Warning
    means: A claim or ModelDistribution that is not this model's has the name that Shoal needs.
    who: owner
    do: Delete that object, and create the Pod again.
  - name: ModelNotMounted
    in: Warning
    means: Shoal did not see the annotation when the Pod was created. It [missed admission](by-name-limits.md#while-shoal-is-down), or got its annotation later. It runs unchanged, and may download the model itself.
    who: either
    do: Create the Pod again. If that does not help, the operator has to let the API server reach Shoal's webhook.
  - name: EvictedWithoutModel
    in: Warning
    means: Shoal has evicted such a Pod, so that its Deployment or other controller creates one with the model.
    who: nobody
  - name: NoPlaceholder
    in: Warning
    means: "Shoal cannot create the placeholder Pod with which a Pod with `shoal.dev/schedule: required` asks an autoscaler for a node."
    who: either
    do: Create the Pod without that label, or ask the operator to adapt the Helm values `placeholders` to the cluster's policies.
  - name: NodeRefused
    in: Warning
    means: "The scheduler does not start a Pod with `shoal.dev/schedule: required` on a node that has its models. Shoal [tries another node](scheduling.md#how-shoal-picks-a-node)."
    who: either
    do: If the Event repeats, remove the scheduler's reason that it names, or preload the model on a node that suits the Pod.
  - {name: ImagePrefetching, in: Normal, who: nobody, means: The node fetches a container image of the Pod beside the model.}
  - {name: ImagePrefetched, in: Normal, who: nobody, means: The node has that container image.}
  - {name: ImageNotPrefetched, in: Normal, who: nobody, means: "Shoal leaves a container image to the kubelet, which pulls it as usual. The message says why."}
  - {name: CacheRestored, in: Normal, who: nobody, means: The Pod has got a compile cache.}
  - name: CacheSkipped
    in: Warning
    means: The Pod starts without a compile cache, and compiles for itself. The message says why.
    who: owner
    do: Save a cache that fits this Pod. See [compile caches](compile-caches.md).
  - name: MirrorReplaced
    in: Warning, on the Pod of a mirror
    means: The mirror's node or volume is lost, so Shoal starts the mirror elsewhere, with an empty cache.
    who: nobody
- text: |
    ## Stuck Pods and preloads

    These reasons say why one node does not deliver a model. They are in the Events of the Pod and of its node, and in
    the label `reason` of the alert `ShoalModelStuck`. The condition `Healthy` has their messages.
    [Stuck Pods](not-ready.md#stuck-pods-and-preloads) says when they appear. `NotSigned`, which is
    [above](#problems-of-a-model), can appear in the same places.
  reasons:
  - {name: NoRoom, in: Warning, who: operator, do: remedy, means: The node's disk is too full for the model.}
  - {name: DiskFails, in: Warning, who: operator, do: remedy, means: The node's disk is broken or read-only.}
  - {name: ImageDamaged, in: "Warning, `ImageReadable`", who: operator, do: remedy, means: "The registry has other bytes than the image's manifest names. Only whoever runs the registry can [repair that](push.md#damaged-layers)."}
  - {name: ImageRefused, in: Warning, who: owner, do: remedy, means: "The registry lacks the image, or does not give it to this login."}
  - {name: Unreachable, in: Warning, who: operator, do: remedy, means: "The mirror or the registry does not answer, or fails."}
  - {name: FilesDamaged, in: "Warning, also of running Pods", who: either, do: remedy, means: A file of the model has changed on the node.}
  - {name: MountFailed, in: Warning, who: either, do: remedy, means: "The Pod's volume is wrong, or the kernel does not mount it."}
  - {name: PullFailed, in: Warning, who: either, do: remedy, means: The container runtime cannot pull an image volume.}
  - {name: NoPeer, in: "Warning, `Preloaded`", who: operator, do: remedy, means: "The Pod's node has no working peer. For `Preloaded`, the selector matches nodes, and none of them runs a peer."}
  - {name: NoFluidPod, in: Warning, who: operator, do: remedy, means: "[Fluid](volumes.md#through-fluid) has not started its Pod on the node."}
  - {name: NoProgress, in: Warning, who: operator, do: remedy, means: "No data arrives, and there is no error."}
  - {name: ModelsNotShown, in: Warning of running Pods, who: owner, do: remedy, means: "A volume lacks models that its selector matches, such as [adapters](adapters.md). The Pod runs without them."}
  - {name: RunsUnsigned, in: Warning of running Pods, who: either, do: remedy, means: A Pod runs with a model that the signature policy does not accept.}
  - {name: TransferFailed, in: "Warning, nodes in a status", who: operator, do: remedy, means: "The node cannot get the model for another reason. In a status, it stands for all of this table."}
- text: |
    ## Events of nodes

    `kubectl describe node NAME` and `shoal doctor` show them, and they are the label `reason` of the alert
    `ShoalNodeProblem`. A node can also have `DriverMissing`, `PeersUnreachable`, and the reasons of stuck Pods.
  reasons:
  - name: ContainerdConfig
    in: Warning
    means: containerd does not read the folders in which Shoal names its endpoint. Images come without Shoal, and claims work.
    who: operator
    do: Change containerd's configuration [as the message says](containerd.md#if-containerd-does-not-use-shoal).
  - name: ContainerdHosts
    in: Warning
    means: The peer cannot write to these folders, or cannot listen for containerd.
    who: operator
    do: Correct the folder or the port that the message names.
  - name: ContainerdRegistry
    in: Warning
    means: The peer leaves containerd's settings for some registries alone, so their images come without Shoal.
    who: operator
    do: Follow the message if these images should come through Shoal.
  - name: ContainerdToken
    in: Warning
    means: containerd gets no token for the peer, so the private images of a registry come without Shoal.
    who: operator
    do: Follow the message, which names [the likely cause](containerd.md#registries-on-private-addresses).
  - name: ModelLabels
    in: Warning
    means: SELinux may keep Pods from reading the files of models.
    who: operator
    do: See [SELinux](nodes.md#selinux).
  - name: EvictionThreshold
    in: Warning
    means: The kubelet does not tell its eviction thresholds, so the peer has to assume one.
    who: operator
    do: See [memory and CPU of the nodes](nodes.md#memory-and-cpu-of-the-nodes).
  - name: PreviousFolder
    in: Warning
    means: An earlier `peer.dir` keeps its disk space, or has images that the built-in registry does not see.
    who: operator
    do: See [another folder for models](platforms.md#another-folder-for-models).
  - name: CertificateExpires
    in: Warning
    means: The peer's certificate was not renewed in time. After its end, the node transfers nothing.
    who: operator
    do: Check that the controller runs, that the node reaches it, and the node's clock.
  - name: WrongClock
    in: Warning
    means: By the node's clock, a certificate has ended or is not valid yet, or the tracker has another time.
    who: operator
    do: Correct the clock. If it is right, renew the certificate that the message names.
  - name: ListenAddress
    in: Warning
    means: The peer tells other nodes an address that is of no use to them, such as 127.0.0.1.
    who: operator
    do: Start it with `--listen` and the address at which they reach the machine.
  - name: DuplicateName
    in: Warning
    means: Several peers run under the node's name, and count as one node.
    who: operator
    do: Stop all but one, or give each its own name and certificate.
- text: |
    ## Reasons in other places
  reasons:
  - name: Silent
    in: "`shoal dashboard`, `shoal doctor`"
    means: A node has stopped reporting to the tracker.
    who: operator
    do: Check the node, and its Pod of the DaemonSet `shoal-peer`.
  - name: MirrorRefuses
    in: "`shoal dashboard`, `shoal doctor`"
    means: A full mirror has also refused to deliver data. If all mirrors do, new nodes get no model.
    who: operator
    do: Free space on its disk, or [delete the mirrors](operations.md#the-mirrors-disk) and then raise the Helm value `mirror.storage.size`.
  - {name: NoModel, in: answers of the tracker, who: nobody, means: A node has asked for a model that its cluster does not have.}
  - name: OverLimit
    in: answers of the tracker
    means: A cluster has more models than the tracker accepts, so the tracker has left out the newest.
    who: operator
    do: Delete models that the cluster does not need.
