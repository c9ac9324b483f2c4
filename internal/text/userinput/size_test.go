package userinput

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/docker/go-units"
)

func TestParseSize(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "010": 10, "1e9": 1e9, "1_000": 1000, "4Ki": 4096, "500Mi": 500 << 20,
		"10Gi": 10 << 30, " 10 gi\r": 10 << 30, "1.5Ti": 3 << 39, "8191Pi": 8191 << 50,
	} {
		if got, err := ParseSize(text); got != want || err != nil {
			t.Errorf("%q is %d, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{
		"", "Gi", "-1Gi", "1,5Gi", "1.2.3", "10i", "10Gbit", "8192Pi", "1e999", "NaN ", "0.5",
	} {
		if got, err := ParseSize(text); err == nil {
			t.Errorf("%q is accepted as %d", text, got)
		}
	}
}

func TestSizesAgreeWithDocker(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, unit := range []string{"", "B", "k", "KB", "m", " MiB", "G", "gb", "TiB", "P"} {
		for range 50 {
			text := fmt.Sprintf("%.*f%s", random.IntN(4), 1+random.Float64()*5000, unit)
			want, _ := units.RAMInBytes(text)
			if got, err := ParseSize(text); got != want || err != nil {
				t.Fatalf("%s is %d, %v; want %d", text, got, err, want)
			}
		}
	}
}

func FuzzParseSize(f *testing.F) {
	f.Add("1.5e3 GiB")
	f.Fuzz(func(t *testing.T, text string) {
		if size, _ := ParseSize(text); size < 0 {
			t.Errorf("%q is %d", text, size)
		}
	})
}
