// Package upstreams connects the mirror to its upstreams. All other parts of the mirror call it.
//
// A Set has a Client for each registry that is configured, or that a ModelReplica names. Each request is sent as an
// Account, which is a part of Repository. So what one account was allowed to read is never taken for the answer to another
// one. Credentials stay in memory, and go only to the registry's own host.
//
// An error of a registry is an *UpstreamError, which says what to do. Failures remembers it for a moment, so that many
// nodes do not cause many requests.
package upstreams
