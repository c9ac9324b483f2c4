package bucketstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/aws/aws-sdk-go/aws/credentials"
	"github.com/aws/aws-sdk-go/aws/request"
	"github.com/aws/aws-sdk-go/service/s3"

	"github.com/shoal-project/shoal/internal/cloud/acr"
)

// This file has what differs in Alibaba Cloud OSS, which the driver reaches through its S3 API.

// ossHost matches the endpoints of OSS. The first group is a bucket, as the console shows it, or s3.
var ossHost = regexp.MustCompile(`^(?:([a-z0-9-]+)\.)?(?:oss-[a-z0-9-]+|[a-z0-9-]+\.oss)\.aliyuncs\.com$`)

func isOSSEndpoint(endpoint string) bool {
	u, err := url.Parse(endpoint)
	return err == nil && ossHost.MatchString(u.Hostname())
}

// inOSS returns l with an address that OSS accepts. It refuses a bucket's name in the path.
func (l location) inOSS() (location, error) {
	if strings.Contains(l.bucket, ".") {
		return l, errors.New("--bucket: the name of a bucket in OSS has no dots")
	}
	if l.endpoint == "" && l.region == "" {
		return l, errors.New("--bucket: oss:// needs --bucket-region or --bucket-endpoint")
	}
	l.region = strings.TrimPrefix(l.region, "oss-") // the console shows oss-cn-hangzhou
	u, err := url.Parse(cmp.Or(l.endpoint, "https://s3.oss-"+l.region+".aliyuncs.com"))
	if err != nil {
		return l, fmt.Errorf("--bucket-endpoint or --bucket-region: %w", err)
	}
	if found := ossHost.FindStringSubmatch(u.Hostname()); found != nil && found[1] == l.bucket {
		u.Host = strings.TrimPrefix(u.Host, l.bucket+".") // the library adds it again
	}
	l.endpoint = u.String()
	l.pathStyle = net.ParseIP(u.Hostname()) != nil // as in Alibaba Cloud's own library
	return l, nil
}

// alibabaKeys gives Amazon's library the keys or the role of Alibaba Cloud.
type alibabaKeys struct{ role acr.KeySource }

// Retrieve implements credentials.Provider.
func (k alibabaKeys) Retrieve() (credentials.Value, error) {
	keys := acr.Keys{
		ID: os.Getenv("OSS_ACCESS_KEY_ID"), Secret: os.Getenv("OSS_ACCESS_KEY_SECRET"),
		Token: os.Getenv("OSS_SESSION_TOKEN"),
	}
	var err error
	switch {
	case keys.ID == "" && keys.Secret == "":
		keys, err = k.role(context.Background()) // Alibaba Cloud's library takes no context
	case keys.ID == "", keys.Secret == "":
		err = errors.New("one of the two is empty")
	}
	if err != nil {
		return credentials.Value{}, fmt.Errorf("oss:// needs OSS_ACCESS_KEY_ID and "+
			"OSS_ACCESS_KEY_SECRET (registry.bucket.secret), or a role of Alibaba Cloud: %w", err)
	}
	return credentials.Value{AccessKeyID: keys.ID, SecretAccessKey: keys.Secret, SessionToken: keys.Token}, nil
}

// IsExpired implements credentials.Provider. The role keeps and renews its keys itself.
func (alibabaKeys) IsExpired() bool { return true }

var emptyMarker = regexp.MustCompile(`<(?:Next)?PartNumberMarker(?:\s*/|></(?:Next)?PartNumberMarker)>`)

// maxPartList is far above the 200 KB of a page with 1,000 parts.
const maxPartList = 16 << 20

// dropEmptyMarkers removes empty numbers from a list of parts. OSS sends them while an upload has no
// part. Amazon's library cannot parse them, so no upload would get its first chunk.
func dropEmptyMarkers(r *request.Request) {
	if _, ok := r.Params.(*s3.ListPartsInput); !ok {
		return
	}
	body := r.HTTPResponse.Body
	defer body.Close()
	list, err := io.ReadAll(io.LimitReader(body, maxPartList))
	if err != nil {
		r.Error = err
	}
	r.HTTPResponse.Body = io.NopCloser(bytes.NewReader(emptyMarker.ReplaceAll(list, nil)))
}
