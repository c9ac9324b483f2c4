package weights

import (
	"cmp"
	"path"
	"regexp"
	"strings"
)

// randomSuffix matches the temporary names of Amazon's CLI, NAME.8 hex digits (s3transfer,
// random_file_extension), and of rsync, .NAME.6 letters or digits.
var randomSuffix = regexp.MustCompile(`^(?:(.+)\.([[:xdigit:]]{8})|\.(.+)\.([[:alnum:]]{6}))$`)

// byteRange matches the end of a part's name, NAME_FIRST_LAST, if ModelScope's client has several
// workers (modelscope, hub/file_download.py).
var byteRange = regexp.MustCompile(`_\d+_\d+$`)

// Unfinished reports whether a program gives such a name to a file that it is still downloading.
// final is the name that the file will have.
func Unfinished(name string) (final string, ok bool) {
	suffix := path.Ext(name)
	final = strings.TrimSuffix(name, suffix)
	switch suffix {
	case ".incomplete", ".part", ".partial", ".crdownload", ".aria2", ".parallel_tmp",
		".downloadInProgress": // llama.cpp
		return final, true
	case ".gstmp": // gsutil and gcloud
		return strings.TrimSuffix(final, "_"), true
	case ".temp", ".tmp", ".download", ".downloading", ".filepart": // ossutil, WinSCP and others
	default:
		final = cmp.Or(withoutByteRange(name), withoutRandomSuffix(name))
	}
	if !Named(final) { // other files have such names for other reasons
		return "", false
	}
	return final, true
}

// withoutByteRange returns the final name of a part, or "".
func withoutByteRange(name string) string {
	if ext := path.Ext(name); strings.Contains(ext, "_") && byteRange.MatchString(ext) {
		return byteRange.ReplaceAllString(name, "")
	}
	return ""
}

// withoutRandomSuffix returns the final name of a temporary one, or "".
func withoutRandomSuffix(name string) string {
	if n := len(path.Ext(name)) - 1; n != 6 && n != 8 { // saves the regular expression for most files
		return ""
	}
	dir, base := path.Split(name)
	m := randomSuffix.FindStringSubmatch(base)
	if m == nil {
		return ""
	}
	// Both programs mix the cases in most names. Dates, hashes and words such as sha256 do not.
	final, suffix := m[1]+m[3], m[2]+m[4]
	if suffix == strings.ToLower(suffix) || suffix == strings.ToUpper(suffix) {
		return ""
	}
	return dir + final
}
