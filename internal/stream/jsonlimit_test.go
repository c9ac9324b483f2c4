package stream

import (
	"encoding/json"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
)

func TestLimits(t *testing.T) {
	nested := func(n int) string { return strings.Repeat(`{"a":`, n) + "0" + strings.Repeat("}", n) }
	for text, refused := range map[string]bool{
		`[1,2,3]`:                         false,
		`[1,2,3,4]`:                       true,
		`{"a":[1,2],"b":[3,4]}`:           true,
		`[{"a":1,"b":2,"c":3,"d":4},0,0]`: false,
		`["a,b,c,d\",[[[[","\\",0]`:       false,
		`["\\",0,0,0]`:                    true,
		nested(MaxJSONDepth):              false,
		nested(MaxJSONDepth + 1):          true,
	} {
		if err := UnmarshalJSON([]byte(text), new(any), 3); errors.Is(err, ErrJSONLimit) != refused || err != nil && !refused {
			t.Errorf("%.60s: %v", text, err)
		}
	}
}

// countItems counts as check does, but in a decoded value.
func countItems(value any) (n int) {
	switch v := value.(type) {
	case []any:
		n = max(len(v), 1)
		for _, item := range v {
			n += countItems(item)
		}
	case map[string]any:
		for _, item := range v {
			n += countItems(item)
		}
	}
	return n
}

// checkCount fails unless the limit is exact for text as the encoder writes it.
func checkCount(t *testing.T, text []byte) {
	var value any
	if UnmarshalJSON(text, &value, len(text)) != nil {
		return
	}
	text, _ = json.Marshal(value)
	n := countItems(value)
	if check(text, n) != nil || n > 0 && check(text, n-1) == nil {
		t.Errorf("%s has %d items", text, n)
	}
}

const sample = `{"a":[1,"[,\"",{"b":[[],[null,"\\"]],"c":{}}],"d":"]"}`

func TestDamagedTexts(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		text := []byte(sample)
		text[random.IntN(len(text))] = sample[random.IntN(len(text))]
		checkCount(t, text)
	}
}

func FuzzUnmarshal(f *testing.F) {
	f.Add([]byte(sample))
	f.Fuzz(checkCount)
}
