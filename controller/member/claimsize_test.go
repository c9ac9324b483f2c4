package member

import (
	"math/rand/v2"
	"testing"

	"k8s.io/apimachinery/pkg/api/resource"
)

func tooSmall(minimum string) string {
	return "minimum storage usage per PersistentVolumeClaim is " + minimum + ", but request is 1Mi"
}

func TestNamedMinimum(t *testing.T) {
	for refusal, want := range map[string]int64{
		`persistentvolumeclaims "m" is forbidden: ` + tooSmall("1Gi"): 1 << 30,
		"[" + tooSmall("5G") + ", " + tooSmall("100Mi") + "]":         5e9,
		tooSmall("1e9"):         1e9,
		tooSmall("2000000500m"): 2000001,
		tooSmall("1Xi"):         0,
		"maximum storage usage per PersistentVolumeClaim is 1Ki, but request is 1Mi": 0,
		"exceeded quota: storage, requested: requests.storage=1Mi":                   0,
	} {
		if got := namedMinimum(refusal); got != want {
			t.Errorf("%s: %d, want %d", refusal, got, want)
		}
	}
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		want := (1 + random.Int64N(4096)) << random.IntN(45)
		for _, format := range []resource.Format{resource.BinarySI, resource.DecimalSI, resource.DecimalExponent} {
			if text := resource.NewQuantity(want, format).String(); namedMinimum(tooSmall(text)) != want {
				t.Fatalf("%s is not read as %d", text, want)
			}
		}
	}
}

func FuzzNamedMinimum(f *testing.F) {
	f.Add(tooSmall("1Gi"))
	f.Fuzz(func(t *testing.T, refusal string) {
		if got := namedMinimum(refusal); got < 0 {
			t.Error(got)
		}
	})
}
