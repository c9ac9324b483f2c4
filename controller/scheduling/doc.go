// Package scheduling lets the Kubernetes scheduler prefer nodes that already have a Pod's model. A member runs it
// beside its controller of ModelReplicas.
//
// The scheduler does not know about models, so this package records which nodes have them in objects that the scheduler
// can use:
//
//   - New Pods prefer the nodes with their models (prefer.go). The annotations shoal.dev/in-memory and shoal.dev/on-disk of a PVC list the
//     nodes. An admission policy of Shoal's chart copies them into the node affinity of each new Pod.
//   - A Pod with the label shoal.dev/schedule=required runs only on nodes with its models (require.go). The policy gives it a node affinity
//     to a label such as a.default.models.shoal.dev/available, and this package gives the label to the nodes.
//
// The policies are in charts/shoal/templates/scheduling.yaml.
package scheduling
