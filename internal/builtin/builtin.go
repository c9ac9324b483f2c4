// Package builtin has what the users of the built-in registry agree on: its names, its logins, and how to reach it.
// The hub, packing Jobs, mirrors and `shoal distribute` import it. The registry itself is package server.
//
// The image of a model is Host/NAMESPACE/modelName:modelVersion. ADR 19 says who may read and write it.
package builtin

import (
	"crypto/sha256"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/oci/sigformat"
)

// Host is the registry's name in image references. It is no address: ICANN has reserved .internal, and each client is
// told where the registry runs.
const Host = "registry.shoal.internal"

// Names of the chart's objects.
const (
	// Name is the name of the StatefulSet, its claim, and the volume on a node's disk.
	Name = "shoal-registry"
	// Pod is the registry's only Pod, and Port its port.
	Pod  = Name + "-0"
	Port = 7077
)

// DefaultPatience is how long the registry waits for the node with its disk. A GPU node takes minutes to restart.
const DefaultPatience = 10 * time.Minute

// StatusPath is where the registry sends its Status to the hub.
const StatusPath = "/shoal/v1/status"

// Status is the state of the registry.
type Status struct {
	// Run is different after each start. The registry may have lost its disk in between.
	Run string `json:"run"`
}

// ImagesPath is where the registry sends its Images to the hub.
const ImagesPath = "/shoal/v1/images"

// Images lists what the registry stores.
type Images struct {
	// Names are REPOSITORY:TAG of all versions. Their ModelPack manifests and signatures are left out.
	Names []string `json:"names"`
}

// Storage describes the volume of the registry.
type Storage struct {
	// Bound means that the registry has a volume or a bucket.
	Bound bool
	// NotDurable says why the volume can be lost with a node, and how to change that. It is "" if it cannot.
	NotDurable string
	// Problem says what a person has to correct, or is "".
	Problem string
	// NodeAway means that Problem is about the node that has the volume.
	NodeAway bool
}

// UploadAnnotation is on a ModelDistribution while a person uploads its files. The value is the KeyOf a password,
// which may then write the model's version. SigningKeyOf and ReadingKeyOf give logins with fewer rights.
const UploadAnnotation = "shoal.dev/upload"

// KeyOf returns the value of UploadAnnotation for a password. Passwords are random, so it does not reveal them.
func KeyOf(password string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(password))) }

// RoomAnnotation asks the hub to make room for the upload that this registry has just refused. Its value is a RoomRequest.
const RoomAnnotation = "shoal.dev/room"

// RoomRequest returns the value of RoomAnnotation for the nth request of the upload with a key.
func RoomRequest(key string, n int) string { return fmt.Sprintf("%s/%d", key, n) }

// IsRoomRequestOf reports whether a value of RoomAnnotation is a request of the upload with a key.
func IsRoomRequestOf(request, key string) bool {
	n, ok := strings.CutPrefix(request, key+"/")
	_, err := strconv.ParseUint(n, 10, 32)
	return ok && err == nil
}

// These mark a value of UploadAnnotation whose password may only add signatures, or only read. A hub that does not
// know a prefix accepts no password for it.
const signingPrefix, readingPrefix = "sign:", "read:"

// SigningKeyOf is KeyOf for the password of `shoal sign`.
func SigningKeyOf(password string) string { return signingPrefix + KeyOf(password) }

// ReadingKeyOf is KeyOf for the password of `shoal pull`.
func ReadingKeyOf(password string) string { return readingPrefix + KeyOf(password) }

// IsUploadKey reports whether a value of UploadAnnotation stands for an upload, and not for a lesser login.
func IsUploadKey(key string) bool {
	return key != "" && !strings.HasPrefix(key, signingPrefix) && !strings.HasPrefix(key, readingPrefix)
}

// SigningGrant returns the Grant of a login that adds signatures to the image d. Its Tag is that of no version.
func SigningGrant(repository string, d digest.Digest) Grant {
	return Grant{Repository: repository, Tag: sigformat.Tag(d), Signs: d}
}

// Grant is the hub's answer about a valid login.
type Grant struct {
	// Repository is the only one that the login may read and write.
	Repository string `json:"repository"`
	// Tag is the only version whose tags and reservation the login may change.
	Tag string `json:"tag,omitempty"`
	// Signs is set if the login may only add signatures to this image.
	Signs digest.Digest `json:"signs,omitempty"`
	// Reads is set instead of all other fields if the login may only read one image, with its signatures. So a
	// registry that does not know the field allows nothing.
	Reads Version `json:"reads,omitzero"`
}

// Version names the image of one version of a model.
type Version struct {
	Repository string `json:"repository"`
	Tag        string `json:"tag"`
}

// UploadsPath is where the hub checks the password of an upload. NAMESPACE/NAME of the ModelDistribution follows.
const UploadsPath = "/v1/uploads/"

// UploadUser returns the user name for uploading the files of a ModelDistribution.
func UploadUser(namespace, name string) string { return "upload/" + namespace + "/" + name }

// JobUser returns the user name of a packing Job. Its password is the token of its ServiceAccount.
func JobUser(uid, attempt string) string { return "job/" + uid + "/" + attempt }

var userName = regexp.MustCompile(`^(upload|job)/([a-z0-9][a-z0-9-]{0,62})/([a-z0-9][a-z0-9.-]{0,62})$`)

// LoginPath returns the path at which the hub answers with the Grant of a user, if the bearer token is the user's
// password. ok is false if there is no such user.
func LoginPath(user string) (path string, ok bool) {
	switch parts := userName.FindStringSubmatch(user); {
	case parts == nil:
		return "", false
	case parts[1] == "upload":
		return UploadsPath + parts[2] + "/" + parts[3], true
	default:
		return "/v1/packings/" + parts[2] + "/registry?attempt=" + parts[3], true
	}
}

// InNamespace reports whether a repository belongs to a namespace.
func InNamespace(repository, namespace string) bool {
	return strings.HasPrefix(repository, namespace+"/")
}

// ParseAddress returns HOST:PORT of https://HOST:PORT.
func ParseAddress(address string) (string, error) {
	u, err := url.Parse(strings.TrimSuffix(address, "/"))
	if err != nil || u.Port() == "" || u.Hostname() == "" || u.String() != "https://"+u.Host {
		return "", fmt.Errorf("want an address of the form https://HOST:PORT, such as https://%s:%d", Name, Port)
	}
	return u.Host, nil
}
