package csi

import (
	"google.golang.org/grpc/status"

	"github.com/shoal-project/shoal/internal/text/tenant"
)

// withWhoActs adds who must act to an answer, which the kubelet turns into an Event of the Pod. err may be nil.
func withWhoActs(err error) error {
	answer := status.Convert(err)
	if note := tenant.WhoActs(answer.Message()); note != "" {
		return status.Error(answer.Code(), answer.Message()+note)
	}
	return err
}
