// Package member is the controller of ModelReplicas in one cluster. The hub (package hub) writes them; a member gives
// Pods the models and writes the statuses.
//
//	ModelReplica ──▶ PersistentVolume and PersistentVolumeClaim in each namespace  (volumes.go)
//	             ──▶ desired set: which nodes should have which model              (preload.go)
//	                    │
//	                    ▼
//	                 tracker of the region ──▶ peers fetch the models
//	                    │
//	                    └── counts, errors and problems ──▶ status of the ModelReplica (status.go), Events of nodes (nodeevents.go)
//
// health.go words the problems of mirrors, peers and Pods. handover.go passes volumes that are in use from a deleted
// ModelReplica to the next one with its name. restored.go takes back those from a backup.
//
// Nodes to preload: preload.go selects the nodes with the labels of preloadConfig.nodeSelector. If
// preloadConfig.nodeCount limits them, the tracker chooses among these nodes (tracker/preload.go).
//
// One pass computes the desired set from all ModelReplicas, and reconciles those whose inputs have changed (changes.go).
// A starting Pod causes only a pass over the starting Pods (passes.go). Package scheduling, which tells the Kubernetes
// scheduler which nodes have which models, runs alongside this controller.
package member
