package nodereport

import (
	"crypto/x509"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/shoal-project/shoal/internal/oci/registry"
	"github.com/shoal-project/shoal/internal/store"
	"github.com/shoal-project/shoal/internal/text/stuck"
	"github.com/shoal-project/shoal/peer/csi"
)

func TestNoRoomNamesPeerDir(t *testing.T) {
	missing := NoRoomError{Missing: 1 << 30}
	for _, err := range []error{missing, ExplainToUser(csi.Volume{Model: "v1"}, "", missing)} {
		if !strings.Contains(err.Error(), "Helm value peer.dir") {
			t.Errorf("the advice is %q", err)
		}
	}
}

func TestErrorsNameUnusedImages(t *testing.T) {
	full := NoRoomError{Missing: 1 << 30, UnusedImages: 40 << 30}
	removed := full
	removed.Removed = true
	waiting := removed
	waiting.Until = time.Now()
	noCopy := NoCopyError{Why: "of a reason", Folder: "/containerd", Needed: 9 << 30, Missing: 1 << 30, UnusedImages: 40 << 30}
	for _, err := range []error{full, removed, waiting, noCopy, describeRefusal(csi.Volume{}, "", full)} {
		for _, want := range []string{"1GiB more", "40GiB", "imageMaximumGCAge"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%q lacks %q", err, want)
			}
		}
	}
	if !errors.Is(noCopy, store.ErrNoSpace) {
		t.Error("the reason of a missing copy is not NoRoom")
	}
}

// The usual advice for a mirror that cannot be reached is to check that it runs.
func TestCertificateOfMirrorNamesTheClock(t *testing.T) {
	early := &x509.Certificate{NotBefore: time.Now().Add(6 * time.Hour), NotAfter: time.Now().Add(90 * 24 * time.Hour)}
	refused := &registry.Error{Err: x509.CertificateInvalidError{Cert: early, Reason: x509.Expired}}
	for _, err := range []error{WithReason(refused), ExplainToUser(csi.Volume{Model: "v1"}, "", refused)} {
		got := stuck.CauseOf(err, stuck.Other).Message
		if !strings.Contains(got, "6 hours ahead of this node's clock") || strings.Contains(got, "mirror runs") {
			t.Error(got)
		}
	}
}
