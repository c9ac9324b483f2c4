package bucketstore

import (
	"errors"
	"regexp"
)

var (
	validURL      = regexp.MustCompile(`^(s3|oss)://([a-z0-9][a-z0-9.-]+)((?:/[\w-][\w.-]*)*)/?$`)
	validEndpoint = regexp.MustCompile(`^(https?://[^/@?#\s]+/?)?$`)
)

// location says where the requests for a folder go.
type location struct {
	scheme, bucket, folder string
	endpoint, region       string
	// pathStyle puts the bucket's name into the path, and not into the host.
	pathStyle bool
}

func locate(cfg Config) (location, error) {
	parts := validURL.FindStringSubmatch(cfg.URL)
	if parts == nil {
		return location{}, errors.New("--bucket: want s3://BUCKET/FOLDER or oss://BUCKET/FOLDER, " +
			"with letters, digits and . _ -")
	}
	if !validEndpoint.MatchString(cfg.Endpoint) {
		return location{}, errors.New("--bucket-endpoint: want https://HOST[:PORT], without a login")
	}
	l := location{
		scheme: parts[1], bucket: parts[2], folder: parts[3],
		endpoint: cfg.Endpoint, region: cfg.Region, pathStyle: cfg.Endpoint != "",
	}
	if l.scheme == "oss" || isOSSEndpoint(l.endpoint) {
		return l.inOSS()
	}
	return l, nil
}
