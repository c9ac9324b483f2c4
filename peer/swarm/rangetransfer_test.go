package swarm

import (
	"errors"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shoal-project/shoal/internal/testkit/faults"
	"github.com/shoal-project/shoal/internal/traffic/pace"
	"github.com/shoal-project/shoal/internal/traffic/ranges"
)

// A slow connection to another node is replaced once. If that does not help, the node gives way to another holder.
func TestSlowConnectionToANode(t *testing.T) {
	for name, tc := range map[string]struct {
		way                 ranges.Way
		rate                int
		slow, wantConnected int // connections
		want                error
	}{
		"a neighbour's connection trickles": {ranges.Neighbours, 20 << 10, 1, 2, nil},
		"a neighbour trickles":              {ranges.Neighbours, 1, 99, 2, pace.ErrSlow},
		"a connection to a zone trickles":   {ranges.Zones, 1 << 10, 1, 2, nil},
		"the link to a zone is slow":        {ranges.Zones, 20 << 10, 99, 1, nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSwarm(t, 1<<20)
			client, storage := s.client("n"), newMemory(s.blob.torrent)
			defer client.Close()
			session, err := client.Join(s.blob.torrent, storage, JoinConfig{
				Leaser: &leaser{board: s.board}, Registries: func() []Registry { return nil },
			})
			if err != nil {
				t.Fatal(err)
			}
			piece := s.blob.bytes[:session.verifier.length]
			synctest.Test(t, func(t *testing.T) {
				network := faults.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					w.Header().Set("Content-Length", fmt.Sprint(len(piece)))
					if faults.Connection(r) <= tc.slow {
						w = faults.Fault{Rate: tc.rate}.Apply(w, r)
					}
					w.Write(piece)
				}))
				client.ranges.http = &http.Client{Transport: network.Transport()}
				from := session.nodeInOtherZone("node")
				if tc.way == ranges.Neighbours {
					from = session.neighbour("node", false)
				}
				_, err := session.readFromNode(t.Context(), from, ranges.Run{Count: 1}, tc.way, func(int64, time.Time) {})
				if !errors.Is(err, tc.want) || storage.Have(0) != (err == nil) || network.Connections() != tc.wantConnected {
					t.Errorf("%d connections: %v", network.Connections(), err)
				}
			})
		})
	}
}
