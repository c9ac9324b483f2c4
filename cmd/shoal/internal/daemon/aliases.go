package daemon

import (
	"log/slog"

	"github.com/spf13/pflag"
)

// adviceAnnotation marks the flags of earlier releases. Its value says what to use instead.
const adviceAnnotation = "shoal.dev/deprecated"

// Deprecate hides a flag of an earlier release. It keeps working, also as a variable and in the file
// of --config, and the daemon logs the advice if it is set. pflag's own warning would not be JSON,
// and would appear only for the command line.
func Deprecate(flags *pflag.FlagSet, name, advice string) {
	f := flags.Lookup(name)
	f.Hidden, f.Annotations = true, map[string][]string{adviceAnnotation: {advice}}
}

func logAliases(log *slog.Logger, flags *pflag.FlagSet) {
	flags.Visit(func(f *pflag.Flag) {
		for _, advice := range f.Annotations[adviceAnnotation] {
			log.Warn("a setting has the name of an earlier release", "flag", "--"+f.Name, "advice", advice)
		}
	})
}
