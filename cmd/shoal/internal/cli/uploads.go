package cli

import (
	"errors"
	"os"
	"runtime/debug"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/internal/model/publish"
)

// RegisterUploadFlags adds the flags that set cfg.
func RegisterUploadFlags(fl *pflag.FlagSet, cfg *publish.UploadConfig) {
	cfg.Most = publish.DefaultUploads
	fl.Var((*positive)(&cfg.Most), "max-uploads",
		"most layers that are uploaded at once, if that is faster; each needs 12 MiB of memory")
	fl.BoolVar(&cfg.NoBBR, "no-bbr", false,
		"keep the host's congestion control; BBR is faster with lost packets, but can slow other traffic")
}

// positive is a flag with a number from 1.
type positive int

func (p *positive) String() string { return strconv.Itoa(int(*p)) }
func (*positive) Type() string     { return "int" }

func (p *positive) Set(text string) error {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return errors.New("use a whole number of at least 1")
	}
	*p = positive(n)
	return nil
}

// LimitGarbage lets the heap grow by a quarter instead of doubling. It consists mostly of buffers,
// which cost the collector no time.
func LimitGarbage() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(25)
	}
}
