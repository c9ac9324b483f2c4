package modelhub

import (
	"errors"
	"fmt"
	"time"
)

// This file reads the cookies of a Python program that has saved its cookie jar with pickle. That
// is the login of ModelScope's client.
//
// It knows the part of pickle's protocols 2 to 5 that such a jar needs (Python's
// Lib/pickletools.py). Nothing in a file is run, time and memory are linear in its length, and
// errors show none of its text.

// savedCookie has the attributes of Python's http.cookiejar.Cookie that say where and when it is sent.
type savedCookie struct {
	Name, Value string
	// Domain is a host without its port. It may begin with a dot.
	Domain string
	// Secure restricts the cookie to HTTPS.
	Secure bool
	// Expires is zero if the cookie has no end.
	Expires time.Time
}

// parseCookieJar returns the cookies of a pickled jar, in the order of the file.
func parseCookieJar(pickled []byte) ([]savedCookie, error) {
	m := &machine{rest: pickled, memo: map[int64]*object{}}
	for {
		op := m.read(1)
		if m.err == nil && op[0] == opStop {
			return m.cookies, nil
		}
		if m.err == nil {
			m.step(op[0])
		}
		if m.err != nil {
			return nil, fmt.Errorf("it is no cookie jar of Python: %w", m.err)
		}
	}
}

var (
	errCutOff    = errors.New("it is cut off")
	errMalformed = errors.New("it refers to a value that it does not have")
	errUnknown   = errors.New("it has an unknown instruction")
)

// object is a Python value. Only strings, numbers, booleans and dictionaries keep their content.
type object struct {
	text   string
	number int64             // 1 for True
	items  map[string]object // of a dictionary
}

// cookieOf returns the cookie that has these attributes. ok is false for those of other objects.
func cookieOf(attributes map[string]object) (c savedCookie, ok bool) {
	c = savedCookie{
		Name: attributes["name"].text, Value: attributes["value"].text,
		Domain: attributes["domain"].text, Secure: attributes["secure"].number != 0,
	}
	if seconds := attributes["expires"].number; seconds != 0 {
		c.Expires = time.Unix(seconds, 0)
	}
	return c, c.Name != ""
}
