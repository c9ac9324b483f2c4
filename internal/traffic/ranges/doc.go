// Package ranges fetches runs of pieces by HTTP ranges, and decides how much a node requests at once.
//
// A node reads ranges from its mirror, from a registry, from nodes of other zones and from fast neighbours. Packages
// swarm and peer/transfer do all of this with one Reader, and choose among registries with one Failover.
//
// All sizes follow the rate that the node measures (Budget), so nothing has to be tuned for a link. The arithmetic
// takes the time as a parameter: bench/sim runs the same code in virtual time.
package ranges
