// Package scheduling lets the Kubernetes scheduler prefer nodes that already have a Pod's model. A member runs it
// beside its controller of ModelReplicas.
//
// The scheduler does not know about models, so this package records which nodes have them in objects that the scheduler
// can use:
//
//   - New Pods prefer the nodes with their models (prefer.go). The annotations shoal.dev/in-memory and shoal.dev/on-disk
//     list the nodes: those of a PVC, or of the ModelReplica of an image volume. They are copied into the node affinity
//     of each new Pod.
//   - A Pod with the label shoal.dev/schedule=required runs only on nodes with its models (require.go). Its node
//     affinity or selector gets a label such as a.default.models.shoal.dev/available, which this package gives to nodes.
//     If the Pod fits on none of them, another node is asked to fetch the models (request.go, choose.go), and
//     yet another if the scheduler refuses that one (trials.go). If it fits on no node at all, a placeholder Pod asks
//     the cluster's autoscaler for one (placeholder.go).
//   - A Pod whose model is still being packed gets such a node, too, and prefers it (expect.go).
//   - In the strong mode, each new Pod is also nominated for one of its preferred nodes (nominate.go). Without it,
//     the status says when Pods miss them (misses.go).
//
// The admission policies in charts/shoal/templates/scheduling.yaml change new Pods. Where they are missing, a webhook
// does the same (admit.go, webhook.go).
package scheduling
