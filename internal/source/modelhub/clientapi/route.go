// Package clientapi speaks the routes of Hugging Face and ModelScope to their clients. The endpoint in a Pod (ADR 48) and the
// shared endpoint of a mirror (ADR 57) both use it.
//
// Parse says what a request asks for. A Model answers it from the list of a commit's files, and a Forwarder leaves
// it to the hub. No header or query is logged.
package clientapi

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/shoal-project/shoal/internal/source/modelhub/clientcache"
)

// Kind is what a request asks for.
type Kind int

// The kinds of requests. Those from Info on read one model.
const (
	// Other is everything else, such as an upload or a dataset.
	Other Kind = iota
	// Login checks a token.
	Login
	// Info describes a model at a revision.
	Info
	// Refs lists branches and tags.
	Refs
	// Tree lists a folder.
	Tree
	// Paths describes the files that its body names.
	Paths
	// File is the content of a file.
	File
	// AuthCheck asks whether the caller may read the model.
	AuthCheck
	// XetToken asks for access to Hugging Face's storage.
	XetToken
)

// Route is a parsed request.
type Route struct {
	Hub  clientcache.Hub
	Kind Kind
	// Name is OWNER/NAME or NAME. Revision is "" for the default branch, and Path is "" for the top folder.
	Name, Revision, Path string
}

// Parse returns the route of a request. The hubs have no route in common, so one address can answer for both.
func Parse(r *http.Request) Route {
	at := r.URL.EscapedPath()
	var route Route
	switch line := r.Method + " " + at; {
	case line == "GET /api/whoami-v2":
		return Route{Hub: clientcache.HuggingFace, Kind: Login}
	case line == "POST /api/v1/login", line == "GET /openapi/v1/users/me":
		return Route{Hub: clientcache.ModelScope, Kind: Login}
	case strings.HasPrefix(at, "/api/v1/"), strings.HasPrefix(at, "/openapi/"):
		route = parseModelScope(at, r.URL.Query())
	default:
		route = parseHuggingFace(at)
	}
	hasMethod := r.Method == http.MethodGet || r.Method == http.MethodHead
	if route.Kind == Paths {
		hasMethod = r.Method == http.MethodPost
	}
	if !hasMethod || route.Kind == Other || !isModel(route.Name) {
		return Route{Hub: route.Hub}
	}
	return route
}

func isModel(name string) bool {
	owner, _, hasOwner := strings.Cut(name, "/")
	isOtherType := hasOwner && slices.Contains([]string{"api", "buckets", "datasets", "kernels", "spaces"}, strings.ToLower(owner))
	return clientcache.ValidName(name) && !isOtherType
}

// cutName splits NAME/REST. Old models have no owner, so only the rest tells where a name ends.
func cutName(at string, isRest func(parts []string) bool) (name string, rest []string) {
	parts := strings.Split(strings.TrimSuffix(at, "/"), "/")
	for _, n := range []int{2, 1} {
		if len(parts) > n && isRest(parts[n:]) {
			return strings.Join(parts[:n], "/"), parts[n:]
		}
	}
	return strings.Join(parts, "/"), nil
}

// parseHuggingFace knows these routes:
//
//	/NAME/resolve/REVISION/PATH
//	/api/resolve-cache/models/NAME/COMMIT/PATH
//	/api/models/NAME[/VERB[/REVISION[/PATH]]]
func parseHuggingFace(at string) Route {
	route := Route{Hub: clientcache.HuggingFace}
	var rest []string
	if at, isAPI := strings.CutPrefix(at, "/api/models/"); isAPI {
		verbs := map[string]Kind{
			"revision": Info, "refs": Refs, "tree": Tree, "paths-info": Paths, "auth-check": AuthCheck, "xet-read-token": XetToken,
		}
		route.Kind = Info
		if route.Name, rest = cutName(at, func(rest []string) bool { return verbs[rest[0]] != Other }); rest != nil {
			route.Kind, rest = verbs[rest[0]], rest[1:]
		}
	} else if at, isCached := strings.CutPrefix(at, "/api/resolve-cache/models/"); isCached {
		if route.Name, rest = cutName(at, func(rest []string) bool { return clientcache.IsCommit(rest[0]) }); rest != nil {
			route.Kind = File
		}
	} else if route.Name, rest = cutName(strings.TrimPrefix(at, "/"), func(rest []string) bool { return rest[0] == "resolve" }); rest != nil {
		route.Kind, rest = File, rest[1:]
	}
	if len(rest) > 0 && (route.Kind == AuthCheck || route.Kind == Refs) { // such as auth-check/write
		route.Kind = Other
	}
	revision, path, _ := strings.Cut(strings.Join(rest, "/"), "/")
	route.Revision, _ = url.PathUnescape(revision) // the server has checked the path
	path, _ = url.PathUnescape(path)
	route.Path = strings.Trim(path, "/")
	return route
}

// parseModelScope knows these routes, of which the first is also below /openapi:
//
//	/api/v1/models/NAME
//	/api/v1/models/NAME/revisions
//	/api/v1/models/NAME/repo/files?Revision=&Root=&Recursive=
//	/api/v1/models/NAME/repo?Revision=&FilePath=
func parseModelScope(at string, query url.Values) Route {
	at, isModel := strings.CutPrefix(strings.Replace(at, "/openapi/", "/api/", 1), "/api/v1/models/")
	route := Route{Hub: clientcache.ModelScope, Revision: query.Get("Revision")}
	if !isModel || len(query["Revision"]) > 1 {
		return route
	}
	verbs := map[string]Kind{"": Info, "revisions": Refs, "repo/files": Tree, "repo": File}
	name, rest := cutName(at, func(rest []string) bool { return verbs[strings.Join(rest, "/")] > Info })
	route.Name, route.Kind = name, verbs[strings.Join(rest, "/")]
	route.Path = strings.Trim(query.Get(map[Kind]string{Tree: "Root", File: "FilePath"}[route.Kind]), "/")
	return route
}

// LeavesModel reports whether a server that cleans paths could take the route for another one.
func (r Route) LeavesModel() bool {
	isSeparator := func(c rune) bool { return c == '/' || c == '\\' || c == ';' }
	return slices.Contains(strings.FieldsFunc(r.Revision+"/"+r.Path, isSeparator), "..")
}

// WantsDetails reports whether the query asks for more than a Model knows, such as a later page of a list, or the
// last commit of each file.
func WantsDetails(query url.Values) bool {
	expand, _ := strconv.ParseBool(query.Get("expand"))
	return expand || query.Has("expand[]") || query.Has("cursor") || query.Has("limit")
}
