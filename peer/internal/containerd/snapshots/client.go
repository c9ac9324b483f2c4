// Package snapshots gives the layers of a model to the containerd of a node, so that the kubelet's pull of an image
// volume fetches none of them. Package peer calls it.
//
// containerd keeps each unpacked layer as a snapshot. The name of a snapshot is the chain ID: a hash of the digests of
// the layer and of all layers below it (OCI image-spec, config.md). A pull skips the layers whose snapshots exist, and
// never checks their files. So this package computes names only from verified layers, never from an image's config. It
// creates no image for a model: the first Pod still has to get the manifest from the registry.
//
// A lease of containerd holds the snapshots of each model. The leases are the only state, and survive restarts.
package snapshots

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	diffapi "github.com/containerd/containerd/api/services/diff/v1"
	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"github.com/opencontainers/go-digest"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

const (
	// namespace is the namespace of containerd that the kubelet uses.
	namespace = "k8s.io"
	// modelLease, with the manifest's sha256, is the name of the lease of a model.
	modelLease = "shoal-model-"
	// workLease holds what is needed only while one layer is prepared. After a crash, the next call deletes it.
	workLease = "shoal-work"
	// callTimeout limits calls that move no layers. A collection of garbage can hold them up for a while.
	callTimeout = 2 * time.Minute
)

// Client talks to one containerd. Its methods for models must not be called concurrently.
type Client struct {
	socket    string
	conn      *grpc.ClientConn
	leases    leasesapi.LeasesClient
	snapshots snapshotsapi.SnapshotsClient
	content   contentapi.ContentClient
	diff      diffapi.DiffClient
	plugins   introspectionapi.IntrospectionClient
	images    cri.ImageServiceClient
	runtime   cri.RuntimeServiceClient
}

// New returns a client for the containerd at a Unix socket. It connects when it is first used.
func New(socket string) (*Client, error) {
	pauses := backoff.DefaultConfig
	pauses.MaxDelay = 5 * time.Second
	conn, err := grpc.NewClient("unix:"+socket,
		grpc.WithTransportCredentials(insecure.NewCredentials()), // only root can open the socket
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: pauses, MinConnectTimeout: pauses.MaxDelay}),
		grpc.WithUnaryInterceptor(limitCall),
	)
	if err != nil {
		return nil, fmt.Errorf("containerd's socket %s: %w", socket, err)
	}
	return &Client{
		socket: socket, conn: conn, leases: leasesapi.NewLeasesClient(conn), snapshots: snapshotsapi.NewSnapshotsClient(conn),
		content: contentapi.NewContentClient(conn), diff: diffapi.NewDiffClient(conn), images: cri.NewImageServiceClient(conn),
		plugins: introspectionapi.NewIntrospectionClient(conn), runtime: cri.NewRuntimeServiceClient(conn),
	}, nil
}

// limitCall is a grpc.UnaryClientInterceptor.
func limitCall(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption) error {
	// Unpacking and pulling take as long as the layers are large.
	if !strings.HasSuffix(method, "/Apply") && !strings.HasSuffix(method, "/PullImage") {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, callTimeout)
		defer cancel()
	}
	return call(ctx, method, request, reply, conn, options...)
}

// Close closes the connection. The leases stay.
func (c *Client) Close() error { return c.conn.Close() }

// inNamespace returns the context for calls to containerd.
func inNamespace(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "containerd-namespace", namespace)
}

// withLease makes containerd add what a call creates to a lease.
func withLease(ctx context.Context, lease string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "containerd-lease", lease)
}

// ignore returns nil for an error with this code.
func ignore(code codes.Code, err error) error {
	if status.Code(err) == code {
		return nil
	}
	return err
}

// Held returns the manifests of the models that have a lease.
func (c *Client) Held(ctx context.Context) ([]digest.Digest, error) {
	all, err := c.leases.List(inNamespace(ctx), &leasesapi.ListRequest{Filters: []string{`id~="^` + modelLease + `"`}})
	if err != nil {
		return nil, fmt.Errorf("list containerd's leases: %w", err)
	}
	var held []digest.Digest
	for _, lease := range all.GetLeases() {
		held = append(held, digest.NewDigestFromEncoded(digest.SHA256, strings.TrimPrefix(lease.GetID(), modelLease)))
	}
	return held, nil
}

// Release lets containerd remove the snapshots of a model. It keeps those that an image or a Pod uses.
func (c *Client) Release(ctx context.Context, manifest digest.Digest) error {
	ctx = inNamespace(ctx)
	return errors.Join(c.deleteLease(ctx, workLease), c.deleteLease(ctx, modelLease+manifest.Encoded()))
}

func (c *Client) createLease(ctx context.Context, name string) error {
	_, err := c.leases.Create(ctx, &leasesapi.CreateRequest{ID: name})
	return ignore(codes.AlreadyExists, err)
}

// deleteLease returns when containerd has removed what only this lease has held.
func (c *Client) deleteLease(ctx context.Context, name string) error {
	_, err := c.leases.Delete(ctx, &leasesapi.DeleteRequest{ID: name, Sync: true})
	return ignore(codes.NotFound, err)
}
