package main

import (
	"context"
	"encoding/json"
	"net/http"
	"regexp"
	"strings"

	"github.com/opencontainers/go-digest"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/testkit/testbed/program"
	"github.com/shoal-project/shoal/tracker/wire"
)

// shownNames returns what the running program prints and serves. The source alone does not show
// whether a metric is registered, or which command prints an object.
func (r *region) shownNames(ctx context.Context, node *program.Program) (all names, err error) {
	var inspected json.RawMessage
	for _, args := range [][]string{
		r.pushArgs(tagged),
		{"pull", reference(tagged), r.Dir + ".pulled", "--plain-http", "--json"},
		{"inspect", reference(tagged), "--plain-http", "--json"},
	} {
		if err := r.Place.Output(ctx, &inspected, append([]string{r.Shoal}, args...)...); err != nil {
			return nil, err
		}
		all.add("output shoal "+args[0], keyPaths("", inspected)...)
	}
	status, err := node.Get(ctx, "/status")
	if err != nil {
		return nil, err
	}
	// A node leaves out a speed that it cannot measure on this machine, so the keys of the speeds come from the type.
	disk, err := json.Marshal(wire.Disk{WriteRate: 1, LinkRate: 1, WriteCache: 1})
	if err != nil {
		return nil, err
	}
	all.add("output peer /status", append(keyPaths("", status), keyPaths("disk.", disk)...)...)
	for component, p := range map[string]*program.Program{
		"tracker": r.Tracker.Program, "mirror": r.Mirror.Program, "peer": node,
	} {
		page, err := p.Get(ctx, "/metrics")
		if err != nil {
			return nil, err
		}
		for _, m := range plainMetric.FindAllSubmatch(page, -1) {
			all.add("served " + component + " " + string(m[1]))
		}
	}
	routes, err := r.mirrorRoutes(ctx, inspected)
	return append(all, routes...), err
}

// plainMetric matches a metric without labels. Those with labels appear only after some event.
var plainMetric = regexp.MustCompile(`(?m)^(shoal_\w+) `)

// keyPaths returns the keys of a JSON value and of everything in it, such as "layers.digest".
func keyPaths(prefix string, value json.RawMessage) (paths []string) {
	var object map[string]json.RawMessage
	var list []json.RawMessage
	if json.Unmarshal(value, &object) == nil {
		for key, inner := range object {
			paths = append(append(paths, prefix+key), keyPaths(prefix+key+".", inner)...)
		}
	} else if json.Unmarshal(value, &list) == nil {
		for _, item := range list {
			paths = append(paths, keyPaths(prefix, item)...)
		}
	}
	return paths
}

// mirrorRoutes returns the requests of a node that the mirror answers. It parses its paths itself, so
// the source has no patterns for them. inspected is the output of shoal inspect for the tagged model.
func (r *region) mirrorRoutes(ctx context.Context, inspected []byte) (all names, err error) {
	var image struct {
		Digest digest.Digest
		Layers []struct{ Digest digest.Digest }
	}
	if err := json.Unmarshal(inspected, &image); err != nil {
		return nil, err
	}
	bundle, err := certs.Load(r.Path("certs", "node", "old"))
	if err != nil {
		return nil, err
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: bundle.Client(certs.Mirror)}}
	defer client.CloseIdleConnections()
	fill := strings.NewReplacer("NAME", "models/"+tagged, "TAG", "v1",
		"IMAGE", image.Digest.String(), "BLOB", image.Layers[0].Digest.String())
	for _, route := range []string{
		"GET /v2/", "GET /v2/NAME/manifests/TAG", "GET /v2/NAME/manifests/IMAGE", "HEAD /v2/NAME/manifests/TAG",
		"GET /v2/NAME/blobs/BLOB", "HEAD /v2/NAME/blobs/BLOB", "GET /v2/NAME/tags/list",
		"GET /v2/NAME/referrers/IMAGE", "GET /v2/NAME/_shoal/segments/BLOB?from=0",
	} {
		method, path, _ := strings.Cut(route, " ")
		req, err := http.NewRequestWithContext(ctx, method, r.Mirror.URL()+fill.Replace(path), http.NoBody)
		if err != nil {
			return nil, err
		}
		resp, err := client.Do(req)
		if err != nil {
			return nil, err
		}
		resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			all.add("route mirror " + route)
		}
	}
	return all, nil
}
