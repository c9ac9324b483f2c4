package bucketstore

import (
	"fmt"
	"strings"
	"testing"
)

func TestLocate(t *testing.T) {
	const internal = "https://oss-cn-beijing-internal.aliyuncs.com"
	for name, c := range map[string]struct{ url, endpoint, region, want string }{
		"Amazon":             {"s3://models/a", "", "eu-west-1", "in the host of "},
		"MinIO":              {"s3://models/a", "http://minio:9000", "", "in the path of http://minio:9000"},
		"a region of OSS":    {"oss://models/a", "", "cn-beijing", "in the host of https://s3.oss-cn-beijing.aliyuncs.com"},
		"the console's name": {"oss://models", "", "oss-cn-beijing", "in the host of https://s3.oss-cn-beijing.aliyuncs.com"},
		"an endpoint of OSS": {"oss://models/a", internal, "", "in the host of " + internal},
		"OSS as s3://":       {"s3://models/a", internal, "", "in the host of " + internal},
		"the bucket's host":  {"oss://models", "https://models.oss-cn-beijing-internal.aliyuncs.com", "", "in the host of " + internal},
		"a private cloud":    {"oss://models", "https://oss.example.com", "", "in the host of https://oss.example.com"},
		"an IP address":      {"oss://models", "http://10.0.0.1:80", "", "in the path of http://10.0.0.1:80"},
		"a similar name":     {"s3://models", "https://oss-a.aliyuncs.com.test", "", "in the path of https://oss-a.aliyuncs.com.test"},
		"OSS, but nowhere":   {"oss://models", "", "", "needs --bucket-region or --bucket-endpoint"},
		"a dot":              {"oss://my.models", internal, "", "has no dots"},
		"Google":             {"gs://models", "", "", "want s3://BUCKET/FOLDER or oss://BUCKET/FOLDER, with letters, digits and . _ -"},
	} {
		at, err := locate(Config{URL: c.url, Endpoint: c.endpoint, Region: c.region})
		got := fmt.Sprint(err)
		if err == nil {
			got = map[bool]string{true: "in the path of ", false: "in the host of "}[at.pathStyle] + at.endpoint
		}
		if !strings.HasSuffix(got, c.want) {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
