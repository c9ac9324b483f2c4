package modeluse

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// SharedEndpoint is the mirrors' cache of the model hubs. It reads Admission.Mirrors. The zero value means that there is none.
type SharedEndpoint struct {
	URL string
	// PlainTokens means that it accepts tokens without TLS.
	PlainTokens bool
}

// These variables tell a sidecar about the shared endpoint. They are no flags, because the sidecar's program comes from
// the node, which may have an earlier release than the controller and would refuse an unknown flag.
const (
	// SharedVariable has the address of the shared endpoint.
	SharedVariable = "SHOAL_SHARED"
	// SharedSourceVariable has the source which that endpoint reads for the sidecar's hub.
	SharedSourceVariable = "SHOAL_SHARED_SOURCE"
	// SharedPlainTokensVariable is "true" if that endpoint accepts tokens without TLS.
	SharedPlainTokensVariable = "SHOAL_SHARED_PLAIN_TOKENS"
)

// sourceOf returns the address at which Shoal reads a model of a hub.
func (a Admission) sourceOf(m Model) string {
	return CleanEndpoint(cmp.Or(m.Endpoint, a.Mirrors[m.Kind], clients[m.Kind].site))
}

// sharedSource returns the address at which the shared endpoint reads a hub.
func (a Admission) sharedSource(hub Kind) string { return a.sourceOf(Model{Kind: hub}) }

// sharedVariables returns what the sidecar for a hub has to know about the shared endpoint.
func (a Admission) sharedVariables(hub Kind) []corev1.EnvVar {
	if a.Shared.URL == "" {
		return nil
	}
	return []corev1.EnvVar{
		{Name: SharedVariable, Value: a.Shared.URL},
		{Name: SharedSourceVariable, Value: a.sharedSource(hub)},
		{Name: SharedPlainTokensVariable, Value: strconv.FormatBool(a.Shared.PlainTokens)},
	}
}

// checkHubs returns an error if a container names another hub than the one that Shoal reads. It would get that hub's
// model of the same name, and the token of the annotation's Secret would go there.
func (a Admission) checkHubs(p *program) error {
	for _, m := range p.models {
		client, hasClient := clients[m.Kind]
		if !hasClient || p.hasSidecar(client) {
			continue
		}
		variable := client.endpoint
		if p.variable(variable) == nil && m.Kind == ModelScope {
			variable = ModelScopeDomainVariable
		}
		switch own, isKnown := p.values[variable]; {
		case p.variable(variable) == nil || isKnown && own == "":
		case !isKnown || isUnknown(own):
			p.warn("gets %s from %s, and admission cannot compare that with its %s: give the variable a plain value",
				m.Address(), a.sourceOf(m), variable)
		case SameHub(own, a.sourceOf(m)):
		case IsSharedEndpoint(own, a.Shared.URL):
			if source := a.sharedSource(m.Kind); !SameHub(source, a.sourceOf(m)) {
				return fmt.Errorf("has %s=%s, which reads %s, but would get %s from %s: remove the variable, or endpoint= from the annotation",
					variable, withoutLogin(own), source, m.Address(), a.sourceOf(m))
			}
		default:
			return fmt.Errorf("has %s=%s, but would get %s from %s: add endpoint=%[2]s to the annotation, or remove the variable",
				variable, withoutLogin(own), m.Address(), a.sourceOf(m))
		}
	}
	return nil
}

// sharedService matches the long names of the chart's Service. Its groups are the address with the short name.
var sharedService = regexp.MustCompile(`^(https?://shoal-endpoint\.[a-z0-9-]+)\.svc(?:\.cluster\.local\.?)?(:\d+)?$`)

// IsSharedEndpoint reports whether an address names the shared endpoint, also in another spelling of its Service.
// shared is "" if there is none.
func IsSharedEndpoint(address, shared string) bool {
	short := func(address string) string { return sharedService.ReplaceAllString(withoutLogin(address), "$1$2") }
	return shared != "" && SameHub(short(address), short(shared))
}

// SameHub reports whether two addresses differ only in their spelling, their scheme or their login.
func SameHub(a, b string) bool {
	spelling := strings.NewReplacer("//www.", "//", "//hf.co/", "//huggingface.co/")
	key := func(address string) string {
		_, rest, _ := strings.Cut(withoutLogin(address), ":")
		return spelling.Replace(rest + "/")
	}
	return key(a) == key(b)
}

// withoutLogin returns an address in one spelling, and with nothing that may be secret.
func withoutLogin(address string) string {
	u, err := url.Parse(CleanEndpoint(strings.TrimSpace(address)))
	if err != nil {
		return "ADDRESS"
	}
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
	return u.Scheme + "://" + strings.TrimSuffix(strings.ToLower(u.Host), defaultPort) + u.EscapedPath()
}
