// Package gossip lets the peers of a region find each other without a server. cmd/shoal runs one Gossip on each node.
// Package transfer asks it for peers while no tracker answers.
//
// Two kinds of information travel in different ways:
//
//	which peers are alive, and their addresses    memberlist (SWIM with Lifeguard): UDP messages between random peers
//	in which swarms a peer takes part             its inventory: in memberlist's exchange of state, and by mutual TLS from the
//	                                              peer itself if it has announced a newer one
//
// A node finds its first peers by the names and addresses that it is given, and by those that it remembers from its last
// run (join.go). It also tries the ports of a few peers all the time, to report firewalls and lost packets
// (reach.go), and notices another peer with its own name (twin.go).
//
// None of this information is trusted. A wrong inventory costs a connection, but never a wrong byte: package swarm
// verifies every piece.
package gossip
