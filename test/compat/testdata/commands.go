// Package main is cmd/shoal of a revision, to which test/compat adds this file. Then
// "shoal compat-commands" lists all commands and flags, including the hidden ones.
package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func init() {
	if len(os.Args) == 2 && os.Args[1] == "compat-commands" {
		printCommand(root())
		os.Exit(0)
	}
}

func printCommand(cmd *cobra.Command) {
	fmt.Println("command", cmd.CommandPath())
	printFlag := func(f *pflag.Flag) {
		parts := "takes-value"
		if f.NoOptDefVal != "" {
			parts = "alone"
		}
		if f.Shorthand != "" {
			parts += " -" + f.Shorthand
		}
		fmt.Printf("flag %s --%s: %s\n", cmd.CommandPath(), f.Name, parts)
	}
	cmd.LocalFlags().VisitAll(printFlag)
	cmd.InheritedFlags().VisitAll(printFlag)
	for _, sub := range cmd.Commands() {
		printCommand(sub)
	}
}
