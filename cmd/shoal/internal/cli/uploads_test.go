package cli

import (
	"testing"

	"github.com/spf13/pflag"

	"github.com/shoal-project/shoal/internal/model/publish"
)

func TestMaxUploadsIsPositive(t *testing.T) {
	var cfg publish.UploadConfig
	fl := pflag.NewFlagSet("", pflag.ContinueOnError)
	RegisterUploadFlags(fl, &cfg)
	for _, bad := range []string{"0", "-1", "1.5", "many", ""} {
		if err := fl.Set("max-uploads", bad); err == nil || cfg.Most != publish.DefaultUploads {
			t.Errorf("%q gives %d uploads and the error %v", bad, cfg.Most, err)
		}
	}
	if err := fl.Set("max-uploads", "1"); err != nil || cfg.Most != 1 {
		t.Errorf("1 gives %d uploads and the error %v", cfg.Most, err)
	}
}
