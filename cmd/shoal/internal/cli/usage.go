package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
)

// This file gives all commands of shoal the same manners: errors that name a missing argument, and
// -o json.

// Args returns a check that a command has exactly these arguments.
func Args(names ...string) cobra.PositionalArgs { return Between(len(names), names...) }

// Between returns a check that a command has the first `required` of these arguments, and no further ones.
func Between(required int, names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) > len(names) {
			return fmt.Errorf("%q is one argument too many (put quotes around a pattern): %s", args[len(names)], cmd.UseLine())
		}
		return AtLeast(names[:required]...)(cmd, args)
	}
}

// AtLeast returns a check that a command has these arguments. More may follow.
func AtLeast(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < len(names) {
			return fmt.Errorf("%s is missing: %s", names[len(args)], cmd.UseLine())
		}
		return nil
	}
}

// Walk calls visit for a command and all commands below it.
func Walk(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, below := range cmd.Commands() {
		Walk(below, visit)
	}
}

// AddOutput gives a command that has the flag --json kubectl's spelling too.
func AddOutput(cmd *cobra.Command) {
	flags := cmd.Flags()
	if flags.Lookup("json") == nil {
		return
	}
	flags.FuncP("output", "o", "the `format` json, which is the same as --json", func(format string) error {
		if format != "json" {
			return errors.New("the only format is json")
		}
		return flags.Set("json", "true")
	})
}
