//go:build linux

package main

import (
	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/peer/memory"
)

// This file has the commands and JSON keys of release 0.0.1 that have other names today.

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
