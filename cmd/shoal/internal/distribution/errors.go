package distribution

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shoal-project/shoal/internal/text/words"
)

var (
	errNoObject    = errors.New("there is no ModelDistribution")
	errUnknownKind = errors.New("the cluster does not know ModelDistributions: install the chart charts/shoal there with Helm, " +
		"or choose another cluster with --context. The models of a member are in its hub")
)

// readable rewrites an API server error in human-readable form: one line per wrong field, and what to do. For example:
//
//	refused:
//	  spec.modelName: "Qwen3-8B": use lower-case letters
//	  spec.foo: there is no such field
//
// It returns other errors unchanged.
func readable(err error) error {
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		if failed, ok := errors.AsType[*url.Error](err); ok && !errors.Is(err, context.Canceled) {
			return fmt.Errorf("cannot connect to the cluster, is --context correct? %w", failed.Err)
		}
		return err
	}
	s := status.Status()
	var causes []metav1.StatusCause
	if s.Details != nil {
		causes = s.Details.Causes
	}
	switch {
	case s.Reason == metav1.StatusReasonNotFound && isUnknownKind(err):
		return errUnknownKind
	case s.Reason == metav1.StatusReasonInvalid && len(causes) > 0:
		return fmt.Errorf("refused:%s", causeLines(causes))
	case s.Reason == metav1.StatusReasonConflict && len(causes) > 0:
		return fmt.Errorf("others have set the same fields to other values (--force-conflicts overwrites them):%s", causeLines(causes))
	}
	if found, ok := strings.CutPrefix(s.Message, patchPrefix); ok {
		if _, found, ok = strings.Cut(found, "): "); ok {
			return fmt.Errorf("refused:%s", schemaLines(found))
		}
	}
	return errors.New(s.Message + adviseOnRights(s.Message))
}

// patchPrefix is the beginning of an API server's answer to a server-side apply with unknown fields or wrong types. This
// answer has no list of causes.
const patchPrefix = "failed to create typed patch object ("

// schemaValue matches a value as sigs.k8s.io/structured-merge-diff prints it.
var schemaValue = regexp.MustCompile(`&?value\.valueUnstructured\{Value:(.*)\}`)

// schemaLines returns each error of sigs.k8s.io/structured-merge-diff on its own indented line.
func schemaLines(s string) string {
	var b strings.Builder
	for line := range strings.Lines(strings.TrimPrefix(s, "errors:")) {
		line = schemaValue.ReplaceAllString(words.OneLine(line), "$1")
		line = strings.ReplaceAll(line, "field not declared in schema", "there is no such field")
		if line = strings.TrimPrefix(line, "."); line != "" {
			b.WriteString("\n  " + line)
		}
	}
	return b.String()
}

// isNoObject reports whether the API server knows ModelDistributions, but not the one that was asked for.
func isNoObject(err error) bool { return apierrors.IsNotFound(err) && !isUnknownKind(err) }

// isUnknownKind reports whether the API server does not know ModelDistributions.
func isUnknownKind(err error) bool {
	var status apierrors.APIStatus
	return errors.As(err, &status) && status.Status().Details != nil &&
		slices.ContainsFunc(status.Status().Details.Causes, func(c metav1.StatusCause) bool {
			return c.Type == metav1.CauseTypeUnexpectedServerResponse // there is no such path
		})
}

// causeLines returns each cause on its own indented line, after its field and value.
func causeLines(causes []metav1.StatusCause) string {
	var b strings.Builder
	seen := map[string]bool{}
	for _, c := range causes {
		line := c.Message
		if c.Type == metav1.CauseTypeFieldValueInvalid {
			value, message := splitInvalid(c.Message)
			line = message
			if value != "" {
				line = value + ": " + message
			}
		}
		if field := strings.TrimPrefix(c.Field, "."); field != "" && field != "<nil>" {
			line = field + ": " + line
		}
		if !seen[line] { // a schema with alternatives reports an error once for each of them
			seen[line] = true
			b.WriteString("\n  " + words.OneLine(line))
		}
	}
	return b.String()
}

// maxValue is the length of the longest value that an error quotes: enough for a name, but not for a description.
const maxValue = 64

// splitInvalid splits a message of field.Invalid in k8s.io/apimachinery, "Invalid value: VALUE: MESSAGE". For an object,
// VALUE can be missing. The returned value is empty if it does not help: an object, a placeholder, or a long text.
func splitInvalid(s string) (value, message string) {
	rest, ok := strings.CutPrefix(s, "Invalid value: ")
	if !ok {
		return "", s
	}
	quoted, err := strconv.QuotedPrefix(rest)
	if err != nil {
		var raw json.RawMessage
		if json.NewDecoder(strings.NewReader(rest)).Decode(&raw) != nil {
			return "", rest
		}
		quoted = string(raw)
	}
	message, ok = strings.CutPrefix(rest[len(quoted):], ": ")
	if !ok {
		return "", rest
	}
	// For a rule in CEL, some API servers put the name of the field's type in the place of its value.
	isPlaceholder := slices.Contains([]string{`"object"`, `"array"`, `"string"`, `"integer"`, `"number"`, `"boolean"`, "null"}, quoted)
	if len(quoted) > maxValue || strings.ContainsAny(quoted[:1], "{[") || isPlaceholder {
		return "", message
	}
	return quoted, message
}
