package bucket

import (
	"bytes"
	"net/http"
	"slices"
	"testing"
)

func TestParseURL(t *testing.T) {
	for url, want := range map[string][]string{
		"oss://b/a/b%20 c?#": {"b", "a/b%20 c?#"}, "oss://b": {"b", ""}, "oss://b/": {"b", ""},
		"oss:///x": nil, "oss://": nil, "s3://b/x": nil,
	} {
		bucket, path, err := ParseURL("oss", url)
		if (err == nil) != (want != nil) || want != nil && !slices.Equal(want, []string{bucket, path}) {
			t.Errorf("%s: %q, %q, %v", url, bucket, path, err)
		}
	}
}

func FuzzRefusal(f *testing.F) {
	f.Add(403, "", "<Error><Code>AccessDenied</Code><Message>no</Message><Endpoint>e</Endpoint></Error>")
	f.Add(404, "PEVycm9yPjxDb2RlPk5vU3VjaEtleTwvQ29kZT48L0Vycm9yPg==", "")
	f.Add(500, "!", "\x00")
	f.Fuzz(func(t *testing.T, status int, header, body string) {
		r := newRefusal(status, http.Header{"X-Oss-Err": {header}, "X-Oss-Request-Id": {body}}, []byte(body))
		s := &Source{store: Store{Scheme: "s3", Endpoint: "e"}, prefix: "p/"}
		text := storeErrors{s}.Explain("p/k", 1, r).Error()
		if len(text) > 4000 || bytes.ContainsAny([]byte(text), "\r\n\x00\x1b") {
			t.Errorf("a refusal is told as %q", text)
		}
	})
}
