package modelhub

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"
)

var (
	// longAddress matches Hugging Face's own form without its type (huggingface_hub, utils/_hf_uris.py).
	// Its groups are model, revision and path. The revision ends at a slash, unless it is a pull
	// request or a conversion. An @ in the path belongs to a name.
	longAddress = regexp.MustCompile(`^([^/@]+/[^/@]+)` +
		`(?:@(refs/(?:pr|convert)/[^/]+|[^/]+))?((?:/[^/?]+)*)/?$`)
	// longQuantized is like quantized, for an address that may have a path.
	longQuantized = regexp.MustCompile(`^([\w.-]+/[\w.-]+(?:[@/][^:]*)?):([\w.-]+)(@[^:]*)?$`)
	otherType     = regexp.MustCompile(`^(datasets|spaces|studios|kernels|buckets)/`)
)

// parseAddress fills l from what follows hf:// or modelscope://.
//
// OWNER/NAME[@REVISION] comes first, because the names of claims depend on its meaning: "models/a"
// is a model of the owner "models", and "a/b@c/d" has the revision "c/d".
func (l *Location) parseAddress(address string) (err error) {
	name, revision, _ := strings.Cut(address, "@")
	if name = strings.TrimSuffix(name, "/"); strings.Count(name, "/") <= 1 {
		l.Model, l.Revision = name, revision
		return nil
	}
	if m := otherType.FindStringSubmatch(address); m != nil {
		return fmt.Errorf("only models can be read, not %s", m[1])
	}
	address = strings.TrimPrefix(address, "models/")
	if m := longQuantized.FindStringSubmatch(address); m != nil {
		address, l.Quantization = m[1]+m[3], m[2]
	}
	m := longAddress.FindStringSubmatch(address)
	if m == nil { // it is not shown, because a query can have a token
		return errors.New("the address has an empty part or a query")
	}
	l.Model, l.Part = m[1], strings.TrimPrefix(m[3], "/")
	if l.Revision, err = url.PathUnescape(m[2]); err != nil {
		return errors.New("the revision has a % that begins no escape such as %2F")
	}
	return nil
}
