package access

import "testing"

func TestTokenResultOf(t *testing.T) {
	const wanted, refused = `Bearer realm="r"`, `Bearer realm="r",error="insufficient_scope"`
	for name, tt := range map[string]struct {
		status    int
		challenge string
		hadToken  bool
		want      tokenResult
	}{
		"accepted":                   {200, "", true, tokenResult{accepted: true}},
		"no token":                   {401, wanted, false, tokenResult{challenge: wanted}},
		"refused with a reason":      {401, refused, true, tokenResult{challenge: refused}},
		"refused without a reason":   {401, wanted, true, tokenResult{}},
		"a registry with passwords":  {401, `Basic realm="r"`, false, tokenResult{}},
		"the image does not exist":   {404, "", true, tokenResult{}},
		"a redirect to another host": {307, "", true, tokenResult{}},
	} {
		if got := tokenResultOf(tt.status, tt.challenge, tt.hadToken); got != tt.want {
			t.Errorf("%s: %+v, want %+v", name, got, tt.want)
		}
	}
}
