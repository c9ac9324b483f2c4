package permission

import (
	"fmt"
	"regexp"
	"testing"
)

// TestDecide: each combination of facts matches exactly one row.
func TestDecide(t *testing.T) {
	// The columns of a pattern, in which a dot matches everything:
	//
	//	answer      given, silent, refused, failed
	//	saved       - (none), unproven, vouched, confirmed
	//	inline, wasRefused, hadModel, asked: yes or no
	rows := []struct {
		name, pattern string
		want          decision
	}{
		{"the registry gives it", "g . . . . .", useAnswer},
		{"an inline volume needs the registry", "[srf] . y . . .", refuse},
		{"the answer is invalid", "f . n . . .", refuse},
		{"refused, and never confirmed", "r [-uv] n . . .", refuse},
		{"refused while the node has it", "r c n . y .", useSaved},
		{"refused after the node gave it up", "r c n . n .", revoke},
		{"no answer and no proof", "s [-u] n n . n", askNeighbour},
		{"nobody knows the image", "s - n n . y", refuse},
		{"the manifest waits for its confirmation", "s u n n . y", useSaved},
		{"a proof outlasts the registry", "s [vc] n n . .", useSaved},
		{"no neighbour overrules a refusal", "s - n y . .", refuse},
		{"a refusal outlasts the registry", "s [uvc] n y n .", refuse},
		{"the node keeps what it has", "s [uvc] n y y .", useSaved},
	}
	letter := map[bool]byte{true: 'y', false: 'n'}
	for i := range 4 * 4 * 16 {
		f := facts{
			answer: answer(i / 64), saved: proof(i / 16 % 4),
			inline: i&8 != 0, wasRefused: i&4 != 0, hadModel: i&2 != 0, asked: i&1 != 0,
		}
		text := fmt.Sprintf("%c %c %c %c %c %c", "gsrf"[f.answer], "-uvc"[f.saved],
			letter[f.inline], letter[f.wasRefused], letter[f.hadModel], letter[f.asked])
		matches := 0
		for _, row := range rows {
			if !regexp.MustCompile(row.pattern).MatchString(text) {
				continue
			}
			matches++
			if got := decide(f); got != row.want {
				t.Errorf("%s (%s): %q, want %q", row.name, text, got, row.want)
			}
		}
		if matches != 1 {
			t.Errorf("%d rows match %s", matches, text)
		}
	}
}
