package stream

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

func answerOf(status int, contentRange string, length int64) *http.Response {
	return &http.Response{StatusCode: status, Header: http.Header{"Content-Range": {contentRange}}, ContentLength: length}
}

func TestCheck(t *testing.T) {
	const right, whole, wrong = "0 <nil>", "10 <nil>", "asked for bytes from 10 on"
	for name, tc := range map[string]struct {
		status int
		header string
		length int64
		want   string
	}{
		"a part":                   {206, "bytes 10-19/100", 10, right},
		"a part with status 200":   {200, "bytes 10-19/100", 10, right},
		"an unknown total":         {206, "bytes 10-19/*", -1, right},
		"the whole file":           {200, "", 100, whole},
		"without a length":         {200, "", -1, whole},
		"another total":            {206, "bytes 10-19/99", 10, "99 bytes are offered"},
		"a part without a header":  {200, "", 10, "10 bytes are offered"},
		"another start":            {206, "bytes 1-19/100", 19, wrong},
		"the file, called a part":  {200, "bytes 10-19/100", 100, wrong},
		"status 206 without range": {206, "", 10, wrong},
		"backwards":                {206, "bytes 10-9/100", -1, wrong},
		"no content":               {204, "bytes 10-19/100", 0, wrong},
	} {
		skip, err := CheckRange(answerOf(tc.status, tc.header, tc.length), 10, 100)
		if got := fmt.Sprint(skip, " ", err); !strings.Contains(got, tc.want) || tc.want == right && skip != 0 {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}

func TestAnswersOfNetHTTP(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		size := 1 + random.Int64N(300)
		offset := random.Int64N(size)
		request, answer := httptest.NewRequestWithContext(t.Context(), "GET", "/", nil), httptest.NewRecorder()
		request.Header.Set("Range", fmt.Sprintf("bytes=%d-%d", offset, offset+random.Int64N(300)))
		http.ServeContent(answer, request, "", time.Time{}, bytes.NewReader(make([]byte, size)))
		skip, err := CheckRange(answer.Result(), offset, size)
		_, otherOffset := CheckRange(answer.Result(), offset+1, size)
		_, otherSize := CheckRange(answer.Result(), offset, size+1)
		if skip != 0 || err != nil || otherOffset == nil || otherSize == nil {
			t.Fatalf("%v: %d, %v, %v, %v", answer.Header(), skip, err, otherOffset, otherSize)
		}
	}
}

func FuzzCheck(f *testing.F) {
	f.Add(206, "bytes 10-19/100", int64(10))
	f.Add(200, "", int64(100))
	f.Fuzz(func(t *testing.T, status int, header string, length int64) {
		skip, err := CheckRange(answerOf(status, header, length), 10, 100)
		isWhole, isPart := header == "" && skip == 10, strings.Contains(header, "10-") && skip == 0
		if err == nil && !isWhole && !isPart {
			t.Errorf("it is accepted, with %d bytes to skip", skip)
		}
	})
}
