//go:build linux

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoal-project/shoal/cmd/shoal/internal/cli"
	"github.com/shoal-project/shoal/internal/text/progress"
	"github.com/shoal-project/shoal/internal/text/words"
	"github.com/shoal-project/shoal/peer/memory"
)

func memoryCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "memory",
		Short: "Show how much of a model is in memory (the page cache), or load it",
	}
	cmd.AddCommand(memoryShowCommand(), memoryLoadCommand())
	return cmd
}

func memoryLoadCommand() *cobra.Command {
	var (
		cfg     memory.Config
		budget  cli.Size
		reserve cli.Size = cli.GiB
		asJSON  bool
	)
	cmd := &cobra.Command{
		Use:   "load DIR",
		Short: "Load the files of a model into memory (the page cache)",
		Long: `Load the files below DIR into the kernel's page cache, so that a process which serves the model reads them from memory. The
command does not read parts that are already there. It stops at --budget, or when less than --reserve of the memory would be
available to other processes.`,
		Example: "  shoal memory load /var/lib/shoal/models/by-name/qwen3-8b --budget 64GiB",
		Args:    cli.Args("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			before, err := memory.Measure(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			_, total := memory.Sum(before)
			show := progress.New(cmd.ErrOrStderr(), progress.Config{Verb: "loading", What: "folders"})
			var read atomic.Int64
			cfg.Budget, cfg.Reserve = int64(budget), int64(reserve)
			cfg.Progress = func(n int64) {
				show.Set(progress.Part{Name: args[0], Done: read.Add(n), Size: total}, total, 1)
			}
			began := time.Now()
			result, err := memory.Load(cmd.Context(), args[0], cfg)
			show.Close()
			if err != nil {
				return err
			}
			seconds := time.Since(began).Seconds()
			if asJSON {
				return json.NewEncoder(cmd.OutOrStdout()).Encode(map[string]any{
					"inMemory": result.InMemory, "total": result.Total, "read": result.Read, "seconds": seconds, "stopped": result.Stopped,
				})
			}
			out := cmd.OutOrStdout()
			if result.Stopped != "" {
				fmt.Fprintln(out, result.Stopped)
			}
			_, err = fmt.Fprintf(out, "%s: %s of %s are in memory (%.1f %%), %s were read in %.1f s\n", args[0],
				words.Bytes(result.InMemory), words.Bytes(result.Total),
				percent(result.InMemory, result.Total), words.Bytes(result.Read), seconds)
			return err
		},
	}
	fl := cmd.Flags()
	fl.Var(&budget, "budget", "how much of DIR can be in memory, such as 64GiB (default: as much as fits)")
	fl.Var(&reserve, "reserve", "memory that stays available to other processes")
	fl.IntVar(&cfg.Parallel, "parallel", 0, "number of parallel reads (0: a good default)")
	fl.BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}

func memoryShowCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:     "show DIR",
		Short:   "Show how much of each file is in memory (the page cache)",
		Long:    "Measure how much of each file below DIR is in the kernel's page cache. A file with several names counts once.",
		Example: "  shoal memory show /var/lib/shoal/models/by-name/qwen3-8b",
		Args:    cli.Args("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			files, err := memory.Measure(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			inMemory, total := memory.Sum(files)
			if asJSON {
				return json.NewEncoder(cmd.OutOrStdout()).Encode(map[string]any{
					"inMemory": inMemory, "total": total, "files": files,
				})
			}
			return printMemory(cmd.OutOrStdout(), files, inMemory, total)
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object")
	return cmd
}

func printMemory(w io.Writer, files []memory.File, inMemory, total int64) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "IN MEMORY\tSIZE\t%\t  FILE")
	row := func(inMemory, size int64, name string) {
		fmt.Fprintf(t, "%s\t%s\t%.1f\t  %s\n", words.Bytes(inMemory), words.Bytes(size), percent(inMemory, size), name)
	}
	for _, f := range files {
		row(f.InMemory, f.Size, f.Path)
	}
	row(inMemory, total, "total")
	return t.Flush()
}

func percent(part, whole int64) float64 {
	if whole == 0 {
		return 100
	}
	return 100 * float64(part) / float64(whole)
}
