package wire

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"reflect"
	"slices"
)

// Desired is the desired set of one cluster. The command shoal desired reads it from YAML, in which
// a field without a tag has its name in lower case.
type Desired struct {
	Models []DesiredModel `json:"models"`
	// Registries lists the host[:port] of every registry from which the cluster's replicas come. Mirrors may read these
	// registries in addition to the configured ones. The list includes registries of models that no node preloads.
	Registries []string `json:"registries,omitempty"`
	// PodImages are the container images of the Pods that wait for a model, by node. They give no right to read anything.
	PodImages map[string][]string `json:"podImages,omitempty" yaml:"podImages"`
	// Unfinished are models that are still being packed or copied. Nodes fetch their finished layers, and show them to
	// nobody. The digest in a Reference is that of a file table with these layers, which no manifest lists. Besides it,
	// only Name, Nodes, Requested, SignedFor, Priority and Login count.
	Unfinished []DesiredModel `json:"unfinished,omitempty"`
}

// DesiredModel is a model that nodes should have.
type DesiredModel struct {
	// Name is the model's display name, which is also used for folders. It is unique in a Desired.
	Name string `json:"name"`
	// Namespace, ObjectName and Labels are those of the model's ModelDistribution. Volumes select models by them.
	Namespace  string            `json:"namespace,omitempty"`
	ObjectName string            `json:"objectName,omitempty" yaml:"objectName"`
	Labels     map[string]string `json:"labels,omitempty"`
	// ObjectCreated is when that object was created, in Unix nanoseconds. It is 0 if that is not known.
	ObjectCreated int64 `json:"objectCreated,omitempty" yaml:"objectCreated"`
	// Created is when the model was created, in Unix seconds. Beyond its limit, the tracker refuses
	// the newest models.
	Created int64 `json:"created,omitempty"`
	// Cluster is the cluster that wants the model, or "" outside of Kubernetes. The tracker sets it in its answers.
	Cluster string `json:"cluster,omitempty"`
	// Reference is registry/repository:tag or registry/repository@digest.
	Reference string `json:"reference"`
	// Digest is the image that the tag in Reference stands for, even after it has moved. While it is "", each node
	// follows the tag by itself.
	Digest string `json:"digest,omitempty"`
	// Lookup asks the mirrors for Digest. It is a random name for the question. The tracker takes the first answer in
	// Progress.Lookups, and then clears Lookup.
	Lookup string `json:"lookup,omitempty"`
	// Nodes lists the nodes that preload the model. An empty list means none.
	Nodes []string `json:"nodes,omitempty"`
	// AllNodes means that every node preloads the model, including nodes that join later.
	AllNodes bool `json:"allNodes,omitempty" yaml:"allNodes"`
	// NodeCount is how many of Nodes preload the model. The tracker chooses them, and replaces a node that is lost or
	// cannot store the model. 0 means all of them.
	NodeCount int `json:"nodeCount,omitempty" yaml:"nodeCount"`
	// Requested lists further nodes that fetch the model, because Pods wait for it. They do not count as preloading it.
	Requested []string `json:"requested,omitempty"`
	// Awaited means that the node is among Requested. The tracker sets it in its answers to nodes.
	Awaited bool `json:"awaited,omitempty"`
	// ImageVolume means that Pods mount the model as an image volume. Nodes give its layers to their containerd.
	ImageVolume bool `json:"imageVolume,omitempty" yaml:"imageVolume"`
	// SignedFor is the namespace whose signature rule a node applies before it preloads the model. It has no effect on
	// mounts: there, the Pod's namespace counts.
	SignedFor string `json:"signedFor,omitempty" yaml:"signedFor"`
	// Paused means that no further node fetches the model. Nodes that have it keep it.
	Paused bool `json:"paused,omitempty"`
	// Priority orders the models of a node. Models with a higher priority come first.
	Priority int `json:"priority,omitempty"`
	// Tier is TierDisk or TierMemory. "" means TierDisk.
	Tier string `json:"tier,omitempty"`
	// Login is how mirrors log in to the image's registry. nil means that they use their own configuration, or no
	// credentials. The tracker sends it to mirrors only.
	Login *Login `json:"login,omitempty"`
	// Source is the hubcache.Hub.Repository from which the image was packed, or "" if that was no model hub. A mirror's
	// shared endpoint takes that repository's files from the image.
	Source string `json:"source,omitempty"`
	// Images are container images that nodes fetch with the model. All nodes of the cluster may read them.
	Images []string `json:"images,omitempty"`
	// ImageLogins are like Login, for each of Images that has one.
	ImageLogins map[string]Login `json:"imageLogins,omitempty" yaml:"imageLogins"`
}

// Equal is a faster reflect.DeepEqual, which would need 100 ms for 200 models with 5,000 nodes each.
func (m DesiredModel) Equal(other DesiredModel) bool {
	if !slices.Equal(m.Nodes, other.Nodes) {
		return false
	}
	m.Nodes, other.Nodes = nil, nil
	return reflect.DeepEqual(m, other)
}

// Tiers of a DesiredModel.
const (
	TierDisk   = "Disk"   // the node has the model on disk
	TierMemory = "Memory" // the node also keeps it in the page cache
)

// Login contains credentials for a registry, or says how a mirror gets temporary ones.
type Login struct {
	Username string `json:"username,omitempty"`
	Password string `json:"password,omitempty"`
	// ACRInstance is the ID of an instance of Alibaba Cloud Container Registry. If Username is empty, the mirror uses
	// its own role to get a temporary token for this instance.
	ACRInstance string `json:"acrInstance,omitempty" yaml:"acrInstance"`
	// ECRRole lets the mirror use its own role for a registry of Amazon ECR, if Username is empty.
	ECRRole bool `json:"ecrRole,omitempty" yaml:"ecrRole"`
}

// String hides the password.
func (l Login) String() string { return "login of " + cmp.Or(l.Username, l.ACRInstance, "the mirror") }

// DesiredReply is the part of the desired sets that the caller may see. A node gets the models that it should have,
// without their lists of nodes. A controller gets the set of its own cluster. Mirrors, and people whose certificate
// names no cluster, get the sets of all clusters.
type DesiredReply struct {
	// Revision is a hash of the other fields, except Epoch and Partial. It does not change when the tracker restarts.
	Revision string         `json:"revision"`
	Models   []DesiredModel `json:"models"`
	// Unfinished is the caller's part of Desired.Unfinished.
	Unfinished []DesiredModel `json:"unfinished,omitempty"`
	// Registries are those of Desired, by cluster. There is an entry for each cluster in the reply. Nodes get none.
	Registries map[string][]string `json:"registries,omitempty"`
	Epoch      string              `json:"epoch"`
	// Images has the ImageID of every model of a node's cluster, including those that the node does not preload. Only
	// nodes get it. A change ends their long polls: a node that learns of a model only later cannot vouch for it if the
	// tracker is lost meanwhile.
	Images []string `json:"images,omitempty"`
	// PodImages are a node's part of Desired.PodImages.
	PodImages []string `json:"podImages,omitempty"`
	// Partial means that clusters may be missing, because their controllers have not written since the tracker started.
	Partial bool `json:"partial,omitempty"`
}

// ImageID returns the name by which nodes ask each other for the image of a DesiredModel.Reference: the first 16 bytes of
// its sha256, in hexadecimal.
func ImageID(reference string) string {
	sum := sha256.Sum256([]byte(reference))
	return hex.EncodeToString(sum[:16])
}
