//go:build linux

package components

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/internal/text/userinput"
	"github.com/shoal-project/shoal/mirror/upstreams"
)

// This file has the flags of release 0.0.1 that have other names today.

type mirrorAliases struct {
	files  []string
	tagTTL time.Duration
}

func (a *mirrorAliases) register(fl *pflag.FlagSet) {
	fl.StringArrayVar(&a.files, "upstreams", nil, "")
	daemon.Deprecate(fl, "upstreams", `use --config, and rename the key "upstreams" in the file to "upstream"`)
	fl.DurationVar(&a.tagTTL, "tag-ttl", 0, "")
	daemon.Deprecate(fl, "tag-ttl", "remove it: a mirror then asks for a tag again after 30 seconds")
}

// upstreams returns the registries of --upstreams as values of --upstream.
func (a *mirrorAliases) upstreams() (values []string, err error) {
	for _, file := range a.files {
		switch {
		case file == "":
		case strings.HasPrefix(file, "{"): // an entry of such a file, which was given to --config
			values = append(values, file)
		default:
			more, err := readUpstreams(file)
			if err != nil {
				return nil, fmt.Errorf("--upstreams: %w", err)
			}
			values = append(values, more...)
		}
	}
	return values, nil
}

func readUpstreams(file string) (values []string, err error) {
	type upstreamFile struct {
		Upstreams []upstreams.Entry `json:"upstreams"`
	}
	documents, err := userinput.ReadYAML(file, nil, userinput.MaxSettings)
	if err != nil {
		return nil, err
	}
	for _, d := range documents {
		list, err := userinput.Decode[upstreamFile](d.Value)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		for _, entry := range list.Upstreams {
			object, err := json.Marshal(entry)
			if err != nil {
				return nil, err
			}
			values = append(values, string(object))
		}
	}
	return values, nil
}
