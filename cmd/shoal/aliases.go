//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/cmd/shoal/internal/daemon"
	"github.com/shoal-project/shoal/internal/userinput"
	"github.com/shoal-project/shoal/mirror/upstreams"
	"github.com/shoal-project/shoal/peer/memory"
)

// This file has the commands, flags and JSON keys of release 0.0.1 that have other names today.

func warmCommand() *cobra.Command {
	cmd := memoryLoadCommand()
	cmd.Use, cmd.Deprecated = "warm DIR", `use "shoal memory load"`
	return cmd
}

func residencyCommand() *cobra.Command {
	cmd := memoryShowCommand()
	cmd.Use, cmd.Deprecated = "residency DIR", `use "shoal memory show"`
	return cmd
}

// residentKey repeats the key inMemory.
const residentKey = "resident"

type fileWithResident struct {
	memory.File
	Resident int64 `json:"resident"`
}

func withResident(files []memory.File) []fileWithResident {
	var all []fileWithResident
	for _, f := range files {
		all = append(all, fileWithResident{f, f.InMemory})
	}
	return all
}

func (f *peerFlags) registerAliases(fl *pflag.FlagSet) {
	fl.BoolVar(&f.warm, "warm", false, "")
	daemon.Deprecate(fl, "warm", "use --all-in-memory")
}

// applyAliases lets a current name win, wherever it is set.
func (f *peerFlags) applyAliases(fl *pflag.FlagSet) {
	if !fl.Changed("all-in-memory") {
		f.allInMemory = f.warm
	}
}

func registerPackJobAliases(fl *pflag.FlagSet) {
	fl.String("kubeconfig", "", "")
	daemon.Deprecate(fl, "kubeconfig", "it is ignored: a Job reports to its hub with --token, and has no access to the API server")
}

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
