package userinput

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"oras.land/oras-go/v2/registry"
)

// ParseReference parses an image reference. Its errors explain the most frequent mistakes.
func ParseReference(text string) (registry.Reference, error) {
	if err := explainReference(text); err != nil {
		return registry.Reference{}, err
	}
	ref, err := registry.ParseReference(text)
	if err != nil {
		return ref, fmt.Errorf("%q: %w: want HOST/REPOSITORY:TAG", text, err)
	}
	return ref, nil
}

func explainReference(text string) error {
	scheme, rest, hasScheme := strings.Cut(text, "://")
	if !hasScheme {
		rest = text
	} else {
		text, _, _ = strings.Cut(text, "?") // it may be a source with a signature
	}
	host, name, _ := strings.Cut(rest, "/")
	repository, _, _ := strings.Cut(name, "@")
	repository, _, _ = strings.Cut(repository, ":")
	switch {
	case name != "" && strings.Contains(host, "@"):
		host = host[strings.LastIndex(host, "@")+1:]
		return fmt.Errorf("%s/%s: write the image without a user and a password", host, name)
	case hasScheme && slices.Contains([]string{"hf", "modelscope", "oss", "s3", "gs", "az"}, scheme):
		return fmt.Errorf("%s is a source, not an image: shoal push packs it as an image", text)
	case hasScheme:
		return fmt.Errorf("%s: write the image without %s://", text, scheme)
	case host == "" || name == "":
		return fmt.Errorf("%s names no registry: write HOST/%s", text, strings.TrimPrefix(text, "/"))
	case strings.ContainsFunc(repository, unicode.IsUpper):
		return fmt.Errorf("%s: registries accept only names in lower case", text)
	}
	return nil
}
