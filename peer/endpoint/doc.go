// Package endpoint is the registry API through which a node's containerd pulls images. It listens on loopback.
// containerd knows it as a mirror, from a hosts.toml file that this package writes.
//
//	containerd  --GET blob, manifest-->  Endpoint  --OpenBlob, ClientManifest-->  Node (package pullthrough)
//
// The image's registry decides who may have a manifest or a blob. If it wants a token, the endpoint relays its
// challenge. containerd then gets the token from the registry, and sends no password to the endpoint. A refusal with a
// reason is relayed, too. In all other cases the endpoint answers with an error status, usually 404, or 503 if the node
// cannot fetch the content now. containerd then asks the registry itself, with the credentials of the pull.
//
// For a registry with a token service on a private address, the endpoint also listens on the node's address (routes.go).
//
// The package guarantees:
//   - A stopped Shoal blocks no pull: without an answer, containerd asks the registry.
//   - Neither does one that is stuck: a request without progress ends, and containerd gets the rest from the
//     registry (stepaside.go).
//   - No hosts.toml keeps naming keys that are gone, also after another program has copied it (ownhosts.go).
//   - Only root can read blobs here: a client has to use a key that only root can read (Identity).
//   - Another program that listens on the port gets no request: containerd accepts only certificates of this process.
package endpoint
