package userinput

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
)

var sizePattern = regexp.MustCompile(`^\+?([0-9._]+(?:e[+-]?[0-9]+)?) ?(?:([kmgtp])i?)?b?$`)

// ParseSize returns the bytes of a size such as 4096, 10Gi or 1.5TiB. All units are powers of 1024,
// as in Docker: 10G, 10GB, 10Gi and 10GiB are the same size.
func ParseSize(text string) (int64, error) {
	errSyntax := errors.New("want a size such as 500Mi, 10GiB or 1.5Ti")
	parts := sizePattern.FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if parts == nil {
		return 0, errSyntax
	}
	size, err := strconv.ParseFloat(parts[1], 64)
	if err != nil {
		return 0, errSyntax
	}
	if unit := parts[2]; unit != "" {
		size = math.Ldexp(size, 10*(1+strings.Index("kmgtp", unit)))
	}
	switch {
	case size >= math.MaxInt64:
		return 0, errors.New("want a size below 8192PiB")
	case size > 0 && size < 1: // it would become 0, which often means no limit
		return 0, errors.New("the size is less than one byte: add a unit, as in 0.5Gi")
	}
	return int64(size), nil
}
