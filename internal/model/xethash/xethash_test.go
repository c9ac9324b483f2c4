package xethash

import (
	"bytes"
	"crypto/sha3"
	"encoding/hex"
	"slices"
	"testing"
)

// noise is hashlib.shake_128().digest(n) in Python.
func noise(n int) []byte { return sha3.SumSHAKE128(nil, n) }

// TestKnownHashes has the results of hash_files in hf_xet 1.9.0. make test-thirdparty compares with that library itself.
func TestKnownHashes(t *testing.T) {
	for _, tc := range []struct {
		content []byte
		want    string
	}{
		{noise(0), "0000000000000000000000000000000000000000000000000000000000000000"},
		{noise(1), "341e3c28c32af4e3238934d87786a5190b1c38f510f26503da0e9175e0d28325"},
		{noise(8191), "0c33b3601a042bcd51976698adad15364d5323c6dc1bafd43bbcdde942fe7975"},
		{noise(8192), "9860903ee13369fef9cf259a25712b96aeecb4f8c40ac6603da36409e62b1c24"},
		{noise(8193), "216930e972ecde910c4bd745f9d41417573afdaf7dcc07dd071b48930cd5f7a5"},
		{noise(100000), "2db880fe015696fb7784c14320107f9cf28807ff663bd31ecf98fd05ceae87e4"},
		{noise(131072), "9ed4a3a12641b441bbbbe195f9c804827922475bbbed97dbe5d0626902e4955b"},
		{noise(200000), "241cacfb468f6b2bc30f20a0a94e5af53c15964be83daa9dadca40750437ec3a"},
		{noise(300000), "42388df627ba1f44da9e885fb9c1d6011531c8e62385ec836bc7889ccf2dd1d8"},
		{noise(400000), "a1d0a9bd76b0e1f0bf44b43eeb1d2b63a9a6cbfb783f55de31919d3bc8627cad"},
		{noise(700000), "db35dfb223f533a9b25bdeace9edb0ad6295c1c611131e2850f51c344734035e"},
		{noise(1048576), "8efd240a26a36b15cc1686135683a62921ec759e850d5f1266308f412375b7e0"},
		{noise(3000000), "e95155dec6ce744e27484753bee1671d88aa462a4a4b7f623e607d097f752acb"},
		{noise(12000000), "c934230e48904c13509ca67b9f4040941dfe3cf263a00e06984f02b8d3844ced"},
		{make([]byte, 131072), "7a7c18448d7ae35cc61c072281981c565fedb8a079b42c6ef4a0c846bb78c50d"},
		{make([]byte, 131073), "83f8f48adc7310b5748295b256ca24cdce2aac457679c98526e3a19e0388f58a"},
		{make([]byte, 1179648), "a774a2e5201f597b6bcf8b909b62acd601af0e0228a88324b232f4fdd61e0e4d"},
		{make([]byte, 1310720), "2c0e3bc99a6739ff68268c71b4df6964fb99aa91c41c2c4d66dcdee2f28ee45a"},
	} {
		for _, step := range []int{1000, 1 << 30} {
			var h Hash
			for part := range slices.Chunk(tc.content, step) {
				h.Write(part)
			}
			if got := hex.EncodeToString(h.Sum(nil)); got != tc.want {
				t.Errorf("%d bytes in steps of %d: %s, want %s", len(tc.content), step, got, tc.want)
			}
		}
	}
}

func TestSavedState(t *testing.T) {
	content := noise(2 << 20)
	var whole Hash
	whole.Write(content)
	h := new(Hash)
	for part := range slices.Chunk(content, 8150) {
		h.Write(part)
		h.Sum(nil) // must change nothing
		saved, err := h.MarshalBinary()
		if err != nil {
			t.Fatal(err)
		}
		h = new(Hash)
		if err := h.UnmarshalBinary(saved); err != nil {
			t.Fatal(err)
		}
	}
	if !bytes.Equal(h.Sum(nil), whole.Sum(nil)) {
		t.Error("the hash differs after it was saved")
	}
}

func FuzzSavedState(f *testing.F) {
	f.Add(`{"chunk":"AAAA","rolling":1,"tree":[[],[{"sum":[1,2,3,4],"size":5}]]}`)
	f.Add(`{"tree":[[]]}`)
	f.Fuzz(func(_ *testing.T, saved string) {
		if h := new(Hash); h.UnmarshalBinary([]byte(saved)) == nil {
			h.Sum(nil)
			h.Write(make([]byte, maxChunk))
			h.Sum(nil)
		}
	})
}

func BenchmarkHash(b *testing.B) {
	content := noise(8 << 20)
	b.SetBytes(int64(len(content)))
	for h := new(Hash); b.Loop(); {
		h.Write(content)
	}
}
