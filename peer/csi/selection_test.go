package csi

import (
	"context"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// slowSelector is a node whose models never arrive.
type slowSelector struct {
	*fake
	dir string
}

func (s slowSelector) OpenSelection(ctx context.Context, _ Volume, _ func(string)) string {
	<-ctx.Done()
	return s.dir
}

func (slowSelector) ResumeSelections(func(string)) {}
func (slowSelector) CheckSelection(string, string) {}

func TestSelectionAlwaysMounts(t *testing.T) {
	for _, dir := range []string{"/models/shown", ""} {
		synctest.Test(t, func(t *testing.T) {
			f, d := newFake(t)
			d.cfg.Node = slowSelector{f, dir}
			req, began := requestFor(d), time.Now()
			req.VolumeContext = map[string]string{"selector": "a=b", attributeEphemeral: "true", attributeNamespace: "team"}
			_, err := d.NodePublishVolume(t.Context(), req)
			if err != nil || time.Since(began) != selectionWait || f.mounted[d.root+"/mount"] != dir {
				t.Errorf("mounted %v after %v: %v", f.mounted, time.Since(began), err)
			}
			if _, err := os.ReadDir(req.GetTargetPath()); dir == "" && err != nil {
				t.Error(err)
			}
		})
	}
}
