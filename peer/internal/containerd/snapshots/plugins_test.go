package snapshots

import (
	"testing"

	introspectionapi "github.com/containerd/containerd/api/services/introspection/v1"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestMatchLayout(t *testing.T) {
	const prefix = "/c/io.containerd.snapshotter.v1."
	plugin := func(kind, name, root string) *introspectionapi.Plugin {
		return &introspectionapi.Plugin{Type: kind, ID: name, Exports: map[string]string{"root": root}}
	}
	broken := plugin(snapshotterType, "broken", "/var/lib/soci-snapshotter-grpc")
	broken.InitErr = status.New(codes.Unknown, "not configured").Proto()
	plugins := []*introspectionapi.Plugin{
		plugin(contentType, "content", "/c/content"), plugin(snapshotterType, "overlayfs", "/fast/overlay"),
		plugin(snapshotterType, "soci", "/var/lib/soci-snapshotter-grpc/"), plugin(snapshotterType, "nydus", ""), broken,
	}
	for folder, want := range map[string]layout{
		"/var/lib/soci-snapshotter-grpc": {"soci", "/var/lib/soci-snapshotter-grpc/", "/c/content"},
		"/fast/overlay":                  {"overlayfs", "/fast/overlay", "/c/content"},
		prefix + "overlayfs":             {"overlayfs", "/fast/overlay", "/c/content"}, // containerd 1.6
		prefix + "nydus":                 {"nydus", prefix + "nydus", "/c/content"},
		prefix + "broken":                {},
		"/c/content":                     {},
		"":                               {},
	} {
		if got, err := matchLayout(folder, plugins); got != want || (err != nil) != (want == layout{}) {
			t.Errorf("%q: got %+v, %v; want %+v", folder, got, err, want)
		}
	}
}

func TestNeed(t *testing.T) {
	var layers []Layer
	for _, size := range []int64{4, 5, 1} {
		layers = append(layers, Layer{Descriptor: ocispec.Descriptor{Size: size}})
	}
	for name, c := range map[string]struct {
		snapshotter string
		done        int
		fileBytes   int64
		want        Need
	}{
		"all layers":     {"overlayfs", 0, 9, Need{Unpacked: 10, Later: 6, Blob: 5}},
		"the last layer": {"overlayfs", 2, 9, Need{Unpacked: 1, Blob: 1}},
		"compressed":     {"overlayfs", 0, 30, Need{Unpacked: 30, Later: 18, Blob: 5}},
		"native":         {"native", 1, 9, Need{Unpacked: 9 + 10, Later: 10, Blob: 5}},
	} {
		if got := (layout{snapshotter: c.snapshotter}).need(layers, c.done, c.fileBytes); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
