package modelhub

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"os"
	"regexp"
	"strings"
)

// IsURL reports whether name is for FromURL: it has the scheme or the web address of a model hub.
func IsURL(name string) bool {
	_, _, ok := hubOf(name, os.Getenv)
	return ok
}

// FromURL returns the source for hf://OWNER/NAME or modelscope://OWNER/NAME. ":QUANTIZATION"
// and "@REVISION" may follow. It also accepts hf://OWNER/NAME/PATH, hf://models/OWNER/NAME[@REVISION][/PATH],
// the same for ModelScope, and the web address of a model, or of a folder or file in it.
//
// If cfg has no token or endpoint, they come from the environment variables of the hub's own tools:
// HF_TOKEN and HF_ENDPOINT, or MODELSCOPE_API_TOKEN and MODELSCOPE_ENDPOINT. The last choice is the
// token of "hf auth login" or "modelscope login", but HF_PROFILE overrules HF_TOKEN. So a server must
// not call FromURL for its users.
func FromURL(name string, cfg Config) (*Source, error) {
	h, rest, ok := hubOf(name, os.Getenv)
	if !ok {
		return nil, fmt.Errorf("%q is not of the form hf://owner/name or modelscope://owner/name", name)
	}
	l, err := h.locate(name, rest)
	if err != nil {
		return nil, err
	}
	cfg.Model, cfg.Revision = l.Model, l.Revision
	cfg.Files.Quantization = cmp.Or(cfg.Files.Quantization, l.Quantization)
	if l.Quantization != "" && !strings.EqualFold(l.Quantization, cfg.Files.Quantization) {
		return nil, fmt.Errorf("%s and %s are two quantizations: name one", l.Quantization, cfg.Files.Quantization)
	}
	cfg.Endpoint = cmp.Or(cfg.Endpoint, os.Getenv(h.endpointEnv))
	if os.Getenv(h.profileEnv) == "" {
		cfg.Token = cmp.Or(cfg.Token, strings.TrimSpace(os.Getenv(h.tokenEnv)))
	}
	s, err := newSource(h, cfg)
	if err != nil {
		return nil, err
	}
	s.part = l.Part
	if cfg.Token == "" {
		if err := s.useLogin(); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// ParseURL returns what a name of FromURL says, whatever the environment is. ok is false if it names no model hub.
// The caller checks the names in the result.
func ParseURL(name string) (l Location, ok bool, err error) {
	h, rest, ok := hubOf(name, func(string) string { return "" })
	if ok {
		l, err = h.locate(name, rest)
	}
	return l, ok, err
}

// locate parses a URL, given the results of hubOf.
func (h hub) locate(name, rest string) (l Location, err error) {
	l = h.at(h.endpoint)
	if m := quantized.FindStringSubmatch(rest); m != nil {
		rest, l.Quantization = m[1]+m[3], m[2]
	}
	if strings.HasPrefix(name, h.scheme) {
		err = l.parseAddress(rest)
	} else {
		l.Model, l.Revision, l.Part, err = parsePage(rest)
	}
	if err != nil {
		return Location{}, fmt.Errorf("%s: %w: name the model as %sowner/name", h.name, err, h.scheme)
	}
	return l, nil
}

// at returns the Location of an endpoint of h.
func (h hub) at(endpoint string) Location {
	l := Location{OnModelScope: h.scheme == modelScope.scheme}
	if endpoint != huggingFace.endpoint && endpoint != modelScope.endpoint { // h.endpoint may be another site
		l.Endpoint = endpoint
	}
	return l
}

// hubOf returns the hub that a URL names, and what follows the hub's scheme or address.
func hubOf(name string, getenv func(string) string) (h hub, rest string, ok bool) {
	page := withoutWebScheme(name)
	for _, h := range []hub{huggingFace, modelScope} {
		if rest, ok := strings.CutPrefix(name, h.scheme); ok {
			return h, rest, true
		}
		host, rest, _ := strings.Cut(page, "/")
		if endpoint, ok := h.sites[strings.TrimPrefix(strings.ToLower(host), "www.")]; ok {
			h.endpoint = endpoint
			return h, rest, true
		}
		mirror := strings.TrimRight(withoutWebScheme(getenv(h.endpointEnv)), "/")
		if rest, ok := strings.CutPrefix(page, mirror+"/"); ok && mirror != "" {
			return h, rest, true
		}
	}
	return hub{}, "", false
}

func withoutWebScheme(address string) string {
	return strings.TrimPrefix(strings.TrimPrefix(address, "https://"), "http://")
}

var (
	// quantized matches OWNER/NAME:QUANT, as llama.cpp, vLLM and Ollama write it. @REVISION may stand before or after :QUANT.
	quantized = regexp.MustCompile(`^([\w.-]+/[\w.-]+(?:@[^:]*)?):([\w.-]+)(@[^:]*)?$`)
	// modelPage matches the paths of both hubs' pages. Its groups are model, revision and path.
	modelPage = regexp.MustCompile(`^/(?:models/)?([^/]+(?:/[^/]+)?)` +
		`(?:/(?:tree|blob|resolve|raw|commit|file/view)/((?:refs/[^/]+/)?[^/]+)(?:/(.*))?|/files|/summary)?$`)
	otherPage = regexp.MustCompile(`^/((datasets|spaces|studios|collections|papers|docs|blog|api)/|models$)`)
)

// parsePage splits what follows the host in a web address: "Qwen/Qwen3-8B/tree/main/folder".
func parsePage(page string) (name, revision, part string, err error) {
	errNoModel := errors.New("the address is not that of a model, or of a folder or file in one")
	page, _, _ = strings.Cut(page, "#")
	page, rawQuery, _ := strings.Cut(page, "?")
	page = "/" + strings.Trim(page, "/")
	m := modelPage.FindStringSubmatch(page)
	if m == nil || otherPage.MatchString(page) {
		return "", "", "", errNoModel
	}
	for i := range m {
		if m[i], err = url.PathUnescape(m[i]); err != nil {
			return "", "", "", errNoModel
		}
	}
	query, _ := url.ParseQuery(rawQuery) // only ModelScope's fileName matters
	return m[1], m[2], cmp.Or(m[3], query.Get("fileName")), nil
}

// Location says which model a Source reads.
type Location struct {
	// OnModelScope is false for Hugging Face.
	OnModelScope    bool
	Model, Revision string
	// Endpoint is "" for the hub's own address.
	Endpoint string
	// Part is the folder or file that the address has named, "" for the whole model.
	Part string
	// Quantization chooses among GGUF files, such as Q4_K_M. It may be "".
	Quantization string
}

// Location returns which model s reads, without its token.
func (s *Source) Location() Location {
	l := s.hub.at(s.cfg.Endpoint)
	l.Model, l.Revision, l.Part = s.cfg.Model, s.cfg.Revision, s.part
	l.Quantization = s.cfg.Files.Quantization
	return l
}
