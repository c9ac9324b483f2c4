package snapshots

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	cri "k8s.io/cri-api/pkg/apis/runtime/v1"
)

type pullRecorder struct {
	cri.ImageServiceClient
	auth *cri.AuthConfig
}

func (p *pullRecorder) PullImage(_ context.Context, r *cri.PullImageRequest, _ ...grpc.CallOption) (*cri.PullImageResponse, error) {
	p.auth = r.GetAuth()
	return &cri.PullImageResponse{}, nil
}

// TestPullHasAnEmptyLogin: for a missing one, containerd would use its own.
func TestPullHasAnEmptyLogin(t *testing.T) {
	var p pullRecorder
	err := (&Client{images: &p}).PullAnonymously(t.Context(), "r.test/a:1")
	if err != nil || p.auth == nil || p.auth.String() != "" {
		t.Errorf("login %v, %v", p.auth, err)
	}
}
