package clientapi

import (
	"net/http"
	"strings"
)

// Token returns the access token of a request, or "". ModelScope's clients may send it only as a cookie.
func Token(r *http.Request) string {
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(token)
	}
	if cookie, err := r.Cookie("m_session_id"); err == nil {
		return cookie.Value
	}
	return ""
}

// HasLogin reports whether a request has a token or a password.
func HasLogin(r *http.Request) bool { return Token(r) != "" || r.Header.Get("Authorization") != "" }
