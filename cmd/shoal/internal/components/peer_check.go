//go:build linux

package components

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/peer/endpoint"
)

func checkCommand() *cobra.Command {
	var files containerdFiles
	var version string
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check whether containerd reads the folder in which shoal peer writes",
		Long: `Check whether containerd reads the folder in which shoal peer writes hosts.toml files, and say what to do if it does not. The
exit code is 0 if it does.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			reads, message, err := files.check(cmd.Context(), version)
			if err != nil {
				return err
			}
			if asJSON {
				if err := json.NewEncoder(cmd.OutOrStdout()).Encode(map[string]any{"reads": reads, "message": message}); err != nil {
					return err
				}
			} else if reads {
				fmt.Fprintln(cmd.OutOrStdout(), message)
			}
			if !reads {
				return errors.New(message)
			}
			return nil
		},
	}
	files.register(cmd.Flags(), endpoint.Auto, "")
	cmd.Flags().StringVar(&version, "containerd-version", "", "version of containerd, such as 2.4.4 (default: that of the program containerd, or else the one that the configuration suggests)")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}

// check reports whether a version of containerd reads the folder, and what has to be changed if it does not.
func (f *containerdFiles) check(ctx context.Context, version string) (reads bool, message string, err error) {
	c, err := endpoint.ReadContainerdAt(f.hostRoot, f.toml)
	if err != nil {
		return false, "", err
	}
	dir := f.certsDir
	if dir == endpoint.Auto {
		dir = ""
	}
	if version == "" && f.hostRoot == "" && f.toml == containerdTOML { // another file may belong to another program, as with k3s
		version = installedContainerd(ctx)
	}
	reads, message, err = c.Check(dir, version)
	differs := func(p endpoint.Problem) bool { return p.Since != "" || p.Before != "" }
	if version == "" && slices.ContainsFunc(c.Problems(dir), differs) {
		message += ". Versions of containerd differ in this: give --containerd-version to be sure"
	}
	return reads, message, err
}

// installedContainerd returns the version of the program containerd, or "" if there is none.
func installedContainerd(ctx context.Context) string {
	out, err := exec.CommandContext(ctx, "containerd", "--version").Output()
	// containerd github.com/containerd/containerd/v2 v2.1.4 75cb2b7
	if fields := strings.Fields(string(out)); err == nil && len(fields) > 2 {
		return fields[2]
	}
	return ""
}
