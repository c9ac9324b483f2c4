package server

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/distribution/distribution/v3/registry/storage/driver"
	s3driver "github.com/distribution/distribution/v3/registry/storage/driver/s3-aws"

	"github.com/shoal-project/shoal/internal/builtin/distributionapp"
)

// plainDriver reads and writes the bucket with distribution's driver, which keeps no records.
func (f *fixture) plainDriver() driver.StorageDriver {
	name, folder, _ := strings.Cut(strings.TrimPrefix(f.bucket.URL, "s3://"), "/")
	d, err := s3driver.New(f.t.Context(), s3driver.DriverParameters{
		Bucket: name, RootDirectory: "/" + folder, Region: "us-east-1", RegionEndpoint: f.bucket.Endpoint,
		ForcePathStyle: true, V4Auth: true, StorageClass: "NONE", ObjectACL: "private",
		ChunkSize: 5 << 20, MultipartCopyThresholdSize: 1 << 30,
	})
	must(f.t, err)
	return d
}

// rollBack starts a registry that writes as release 0.4.0 does: its line in the object owner, the
// files of reservations, and whatever distribution writes. It collects nothing. restart upgrades again.
func (f *fixture) rollBack() *imageClient {
	quiet := func(ctx context.Context) context.Context {
		return distributionapp.WithLogger(ctx, slog.New(slog.DiscardHandler))
	}
	ctx, files, run := quiet(f.t.Context()), f.plainDriver(), rand.Text()
	owner, err := files.GetContent(ctx, "/owner")
	must(f.t, err)
	_, pods, _ := strings.Cut(string(owner), "\n")
	must(f.t, files.PutContent(ctx, "/owner", []byte(run+"\n"+run+"\n"+pods)))
	app, err := distributionapp.NewWithDriver(ctx, files)
	must(f.t, err)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		to := parseTarget(r)
		name := fmt.Sprintf("/reservations/%x.json", sha256.Sum256([]byte(to.repository+":"+to.tag)))
		var err error
		switch {
		case to.kind != kindReservation:
			app.ServeHTTP(w, r.WithContext(quiet(r.Context())))
		case r.Method == http.MethodPut:
			err = files.PutContent(ctx, name, fmt.Appendf(nil, `{"repository":%q,"tag":%q}`, to.repository, to.tag))
		default:
			err = unlessMissing(files.Delete(ctx, name))
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}))
	f.t.Cleanup(func() { front.Close(); app.Shutdown() })
	return &imageClient{f.t, front.URL, front.Client()}
}
