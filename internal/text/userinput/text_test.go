package userinput

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

func TestEncodingsGiveTheSameText(t *testing.T) {
	random, letters := rand.New(rand.NewPCG(1, 2)), []rune("a: \r\né模🐟")
	for range 200 {
		want := "#"
		for range random.IntN(20) {
			want += string(letters[random.IntN(len(letters))])
		}
		text := "\ufeff" + want
		little, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(text)))
		big, _ := binary.Append(nil, binary.BigEndian, utf16.Encode([]rune(text)))
		for _, raw := range [][]byte{[]byte(want), []byte(text), little, big} {
			if got := Text(raw); string(got) != want {
				t.Fatalf("%q is read as %q, want %q", raw, got, want)
			}
		}
	}
}

func TestRead(t *testing.T) {
	for name, tc := range map[string]struct{ raw, want string }{
		"at the limit":    {"12345678", "12345678"},
		"above the limit": {"123456789", "f is larger than the limit of 8B"},
		"cut UTF-16":      {"\xff\xfea\x00b", "a\ufffd"},
		"joined files":    {"a\n\ufeffb", "f, line 2: a byte order mark is within the text"},
		"no mark":         {"a\x00\xe9\x00", "a\x00\xe9\x00"},
	} {
		text, err := read(strings.NewReader(tc.raw), "f", 8)
		if got := outcome(text, err); !strings.HasPrefix(got, tc.want) {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
	if _, err := read(rand.NewChaCha8([32]byte{}), "f", MaxSettings); err == nil {
		t.Error("an endless file is accepted")
	}
	if _, err := ReadFile(filepath.Join(t.TempDir(), "none"), 8); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
}

func outcome(text []byte, err error) string {
	if err != nil {
		return err.Error()
	}
	return string(text)
}
