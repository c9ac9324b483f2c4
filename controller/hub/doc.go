// Package hub is the controller of ModelDistributions. It brings a model from its source to registries and clusters:
//
//	source ──pack──▶ first registry ──copy──▶ other registries
//	                        │                        │
//	                        └────── ModelReplica ────┴──▶ clusters (package member takes over there)
//
// Each reconciliation has four steps:
//
//  1. observe (observe.go) collects what is known: the object's status, running operations, and the ModelReplicas in clusters.
//  2. plan (plan.go), a pure function, decides what to do next.
//  3. startWork (work.go, clusters.go) starts the operations that are planned and cancels the ones that are not.
//  4. updateStatus (status.go, conditions.go), a pure function, describes the result.
//
// An object without registries gets the built-in one. builtin.go has what is special about it,
// and fleet.go about the operator's registry for annotations.
// signatures.go describes the way of signatures, and refresh.go how a model moves to a new commit.
// adopt.go gives a version its image back, and idle.go frees a model that no Pod uses.
// draft.go lets the first Pods get a model before it is packed.
// retain.go keeps the image of a deleted object. freeing.go decides what may be freed,
// and endpoint.go checks an endpoint that has changed.
//
// Packing and copying take minutes to hours, so they run as background operations (operations.go). Everything that must
// survive the process is in the registries and in the object's status: after a restart, the hub observes the same state
// and continues partial transfers.
package hub
