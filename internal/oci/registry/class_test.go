package registry

import (
	"crypto/rand"
	"errors"
	"net/http"
	"testing"

	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/testkit/wait"
)

func TestClassify(t *testing.T) {
	for _, c := range []struct {
		status        int
		code, message string
		want          Class
	}{
		{429, "", "", Throttled},
		{522, "", "", Temporary},
		{507, "", "", Final},
		{400, "DENIED", "the token has expired", Denied},
		{400, "BLOB_UPLOAD_INVALID", "the blob is larger than allowed", BlobTooLarge},
		{403, "DENIED", "this part exceeds the maximum allowed size of a layer", BlobTooLarge},
		{416, "", "the request body is too large and exceeds the maximum limit", Rejected},
		{404, "BLOB_UPLOAD_INVALID", "", Missing},
		{400, "MANIFEST_BLOB_UNKNOWN", "", Missing},
		{400, "DIGEST_INVALID", "", WrongDigest},
		{501, "", "", Rejected},
	} {
		err := &errcode.ErrorResponse{StatusCode: c.status, Errors: errcode.Errors{{Code: c.code, Message: c.message}}}
		if got := Classify(err); got != c.want {
			t.Errorf("%+v: class %d", c, got)
		}
	}
}

func TestSizeWarning(t *testing.T) {
	for host, limit := range map[string]int64{"ghcr.io": 10e9, "quay.io": 20 << 30, "1.dkr.ecr.eu-west-1.amazonaws.com": 52_000 << 20} {
		if SizeWarning(host, "a", limit) != "" || SizeWarning(host, "a", limit+1) == "" || SizeWarning(host+".example", "a", limit+1) != "" {
			t.Errorf("%s: the limit is not %d", host, limit)
		}
	}
}

// A registry that takes no more bytes does not hold an upload for ever.
func TestStalledUpload(t *testing.T) {
	repo := serve(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-t.Context().Done() }), impatient)
	_, err := repo.SendPart(wait.Context(t), repo.URL("blobs/uploads/1"), Part{Body: rand.Reader, Length: 1 << 40})
	if !errors.Is(err, errStalled) || Classify(err) != Temporary {
		t.Error(err)
	}
}
