package bucket

import (
	"errors"
	"testing"

	"github.com/shoal-project/shoal/internal/source/remote"
)

func TestOnlyOutagesMayPass(t *testing.T) {
	for cause, want := range map[error]bool{
		&Refusal{Status: 503}: true, &Refusal{Status: 429}: true, remote.ErrStalled: true,
		&Refusal{Status: 403}: false, &Refusal{Status: 404}: false,
	} {
		e, _ := errors.AsType[*Error](storeErrors{&Source{}}.Explain("", 1, cause))
		if e.MayPass() != want {
			t.Errorf("%v: MayPass is %t", e, e.MayPass())
		}
	}
}
