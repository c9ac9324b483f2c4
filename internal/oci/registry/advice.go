package registry

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"oras.land/oras-go/v2/errdef"
	"oras.land/oras-go/v2/registry/remote/errcode"

	"github.com/shoal-project/shoal/internal/certs"
	"github.com/shoal-project/shoal/internal/egress"
	"github.com/shoal-project/shoal/internal/retry"
)

const (
	brokenOffAdvice = "it begins to answer, and then stops; look at its log, and at the timeouts of proxies"
	webPageAdvice   = "a web page came instead; check that the address is that of a registry, and that no proxy wants a login"
)

// ConnectionAdvice says what to do about a failure without an HTTP status: there was no answer, or one that cannot be
// used.
func ConnectionAdvice(err error, help Help) string {
	_, atProxy := errors.AsType[*egress.ProxyError](err)
	_, isUnknown := errors.AsType[x509.UnknownAuthorityError](err)
	_, isOtherName := errors.AsType[x509.HostnameError](err)
	_, isInternal := errors.AsType[*internalAddressError](err)
	_, isLogin := errors.AsType[*LoginError](err)
	dns, isDNS := errors.AsType[*net.DNSError](err)
	switch {
	case errors.Is(err, errdef.ErrInvalidReference):
		return "a tag has at most 128 letters, digits, '_', '.' and '-'"
	case errors.Is(err, errdef.ErrInvalidDigest):
		return "a digest is sha256: and 64 hexadecimal digits"
	case atProxy && !isLogin:
		return "the request does not get past the proxy"
	case errors.Is(err, http.ErrSchemeMismatch):
		return "it speaks plain HTTP, not HTTPS" + quoteHelp("; where the network can be trusted: ", help.PlainHTTP)
	case certs.ClockAdvice(err) != "":
		return certs.ClockAdvice(err)
	case isUnknown:
		return "this machine does not know who signed its certificate; name that authority's certificate in SSL_CERT_FILE" + quoteHelp(", or with ", help.CA)
	case isOtherName:
		return "its certificate is for another name; use the name that it has"
	case isLogin:
		return "its login cannot be read"
	case errors.Is(err, egress.ErrMetadataService):
		return "name another registry"
	case isInternal:
		return "it leads to an address inside this network; if that is right, configure the registry where it is read (mirror.upstreams)"
	case isDNS && dns.IsNotFound:
		return "there is no host of this name; check its spelling"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "nothing listens there; check address and port, and that the registry runs"
	case ClientCertAdvice(err, help) != "":
		return ClientCertAdvice(err, help)
	case wasAnswered(err) && (retry.Transient(err) || errors.Is(err, errShortBody)):
		return brokenOffAdvice
	case wasAnswered(err):
		return "its answer cannot be used; check that the address is that of a registry, and what proxies on the way change"
	case timedOut(err):
		return "it does not answer in time; check the address, the network, and firewalls on the way"
	}
	return "no answer; check the address and the network"
}

func quoteHelp(before, help string) string {
	if help == "" {
		return ""
	}
	return before + help
}

// wasAnswered reports whether a server has answered the request that failed with err, if only in part.
func wasAnswered(err error) bool {
	if failed, ok := errors.AsType[*url.Error](err); ok { // net/http returns other errors only after the header
		return errors.Is(err, errWrongContent) || errors.Is(err, errShortBody) ||
			strings.Contains(failed.Err.Error(), "malformed ")
	}
	_, noLogin := errors.AsType[*LoginError](err)
	op, isOp := errors.AsType[*net.OpError](err)
	return !noLogin && (!isOp || op.Op != "dial")
}

// ClientCertAdvice says what to do if a registry may have refused a request for lack of a client certificate that it
// accepts. For other errors, it returns "".
func ClientCertAdvice(err error, help Help) string {
	give := quoteHelp(": give one ", help.ClientCert)
	switch certs.ReceivedAlert(err) {
	case "":
	case "certificate required":
		return "it wants a client certificate" + give
	case "bad certificate", "unknown certificate", "unknown certificate authority", "unsupported certificate",
		"revoked certificate":
		return "it wants a client certificate from an authority that it trusts" + give
	default: // TLS 1.2 has no alert for a missing certificate
		return "it refuses the TLS connection; it may want an old version of TLS, or a client certificate" + give
	}
	// nginx completes the handshake, and answers with a web page (ngx_http_ssl_module, "Error Processing").
	refused, ok := errors.AsType[*errcode.ErrorResponse](err)
	isBare := ok && refused.StatusCode == http.StatusBadRequest && len(refused.Errors) == 0
	if isBare && refused.URL != nil && refused.URL.Scheme == "https" && RedirectedTo(err) == "" {
		return "refused with status 400 and no reason; it may want a client certificate" + give
	}
	return ""
}

// RedirectAdvice says what to do about a refusal by the server that RedirectedTo returns.
func RedirectAdvice(err error) string {
	text := "the registry redirects to " + RedirectedTo(err)
	if StatusOf(err) == http.StatusNotFound {
		return text + ", which does not have it; if the registry lists it, its storage has lost it: push the image again"
	}
	return text + ", which refuses the request; check the registry's own login for its storage, its clock, " +
		"and whether the storage admits this network"
}

// RepairAdvice says how to replace a blob or manifest that is damaged in a registry's storage. Pushing it again is
// not enough: distribution, and the registries that contain it, keep the file that they have for a digest.
func RepairAdvice(d digest.Digest) string {
	folder := "its folder"
	if d.Validate() == nil {
		folder = fmt.Sprintf("docker/registry/v2/blobs/%s/%.2s/%s", d.Algorithm(), d.Encoded(), d.Encoded())
	}
	return "first delete it in the registry's storage (distribution: " + folder + "; hosted registries: delete all " +
		"images that have it), then push the image again, or delete its tag if a ModelDistribution has written it"
}

// RepairAdvice is the function RepairAdvice for this repository, which may be a folder.
func (r *Repository) RepairAdvice(d digest.Digest) string {
	if r.name != "" {
		return "copy the image into the layout again, or transfer the layout again"
	}
	return RepairAdvice(d)
}

// wrongBlobSize returns the error for a read of a blob that has another size than its manifest says.
func (r *Repository) wrongBlobSize(desc ocispec.Descriptor, size int64) error {
	return r.wrongContent("read blob "+desc.Digest.String(), fmt.Errorf(
		"the registry has %d bytes, the manifest says %d; if the blob is damaged, %s", size, desc.Size, r.RepairAdvice(desc.Digest)))
}
