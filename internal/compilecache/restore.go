package compilecache

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shoal-project/shoal/internal/retry"
	"github.com/shoal-project/shoal/internal/text/problem"
	"github.com/shoal-project/shoal/internal/text/stuck"
)

// The init containers of a Pod have three volumes below Root.
const (
	Root = "/shoal-cache"
	// SavedDir has a folder for each version of the cache that may fit.
	SavedDir = "saved"
	// PodDir has ChoiceFile, in which the kubelet shows the Pod's Choice.
	PodDir, ChoiceFile = "pod", "choice"
	// CopyDir is the Pod's own volume. In it, FilesDir stands for the root of the engine's container, and DoneFile has
	// the result of Restore.
	CopyDir, FilesDir, DoneFile = "copy", "files", "done"
)

// Restored and Skipped are the beginnings of the results of Restore.
const Restored, Skipped = "Restored the compile cache ", "The Pod starts without a compile cache: "

// choiceWait is how long a Pod waits for the controller, which normally needs a second or two.
const choiceWait = 30 * time.Second

// Choice is what the controller has decided for a Pod.
type Choice struct {
	// Use is the ModelDistribution to unpack. Bytes and Folders are what it states.
	Use     string   `json:"use,omitempty"`
	Bytes   int64    `json:"bytes,omitempty"`
	Folders []string `json:"folders,omitempty"`
	// Skip is why none fits. Reason and Needs are those of that problem.
	Skip   string        `json:"skip,omitempty"`
	Reason string        `json:"reason,omitempty"`
	Needs  problem.Needs `json:"needs,omitempty"`
	// Hardware describes the Pod's node. A user who may not read nodes needs it to save a cache.
	Hardware map[string]string `json:"hardware,omitzero"`
}

// SkipFor returns the Choice of no cache.
func SkipFor(err error) Choice {
	return Choice{Skip: err.Error(), Reason: problem.ReasonOf(err), Needs: problem.NeedsOf(err)}
}

// ParseChoice reads the result of Choice.String. It reports whether something is decided.
func ParseChoice(text string) (Choice, bool) {
	var c Choice
	if err := json.Unmarshal([]byte(text), &c); err != nil {
		return Choice{}, false
	}
	return c, c.Use != "" || c.Skip != ""
}

func (c Choice) String() string {
	text, _ := json.Marshal(c) // strings and numbers cannot fail
	return string(text)
}

// Failure is why a Pod has not got its cache. It is the last line of that result of Restore, as JSON.
type Failure struct {
	Needs problem.Needs `json:"needs"`
}

// ParseResult splits a result of Restore. The Failure is nil if the cache was restored.
func ParseResult(result string) (sentence string, failure *Failure) {
	result = strings.TrimSpace(result)
	sentence, last, _ := strings.CutLast(result, "\n")
	if json.Unmarshal([]byte(last), &failure) != nil {
		return result, nil
	}
	return sentence, failure
}

// Restore gives a Pod its copy of a cache, and returns a result for ParseResult. It never fails: the Pod then starts
// without the cache. When a Pod's init containers run again, it keeps what the engine has added.
// folders are those for which the Pod has mounts.
func Restore(ctx context.Context, root string, folders []string) string {
	done := filepath.Join(root, CopyDir, DoneFile)
	if before, err := os.ReadFile(done); err == nil && len(before) > 0 {
		return string(before)
	}
	result, err := restore(ctx, root, folders)
	if err != nil {
		failure, _ := json.Marshal(Failure{problem.NeedsOf(err)}) // a number cannot fail
		result = fmt.Sprintf("%s%.700s\n%s", Skipped, err, failure)
	}
	_ = os.WriteFile(done, []byte(result), 0o644) // without it, a second run only repeats the work
	return result
}

func restore(ctx context.Context, root string, folders []string) (string, error) {
	choice, err := awaitChoice(ctx, filepath.Join(root, PodDir, ChoiceFile))
	if err != nil {
		return "", err
	}
	if choice.Skip != "" {
		return "", errors.New(choice.Skip)
	}
	if slices.ContainsFunc(choice.Folders, func(folder string) bool { return !slices.Contains(folders, folder) }) {
		return "", fmt.Errorf("%s was replaced after the Pod was created", choice.Use)
	}
	archive, err := os.Open(filepath.Join(root, SavedDir, filepath.Base(choice.Use), File))
	if errors.Is(err, fs.ErrNotExist) { // only the peer knows why
		return "", fmt.Errorf("this node does not show %[1]s. The Pod's Event %[2]s names the cause, "+
			"such as a missing signature. If there is no such Event, the status of the model %[1]s does", choice.Use, stuck.NotShown)
	}
	if err != nil {
		return "", err
	}
	defer archive.Close()
	size, err := replace(filepath.Join(root, CopyDir), archive, choice.Folders, choice.Bytes)
	if err != nil {
		return "", problem.Needing(problem.Nodes|problem.Models, fmt.Errorf(
			"%s cannot be unpacked: %w. If the node's disk has room, save a new version", choice.Use, err))
	}
	return fmt.Sprintf("%s%s (%s)", Restored, choice.Use, size), nil
}

func awaitChoice(ctx context.Context, file string) (Choice, error) {
	ctx, cancel := context.WithTimeout(ctx, choiceWait)
	defer cancel()
	for {
		text, _ := os.ReadFile(file) // the kubelet may be replacing it
		if choice, decided := ParseChoice(string(text)); decided {
			return choice, nil
		}
		if retry.Sleep(ctx, 50*time.Millisecond) != nil {
			return Choice{}, problem.Needing(problem.Doctor, fmt.Errorf(
				"within %s, Shoal's controller has not said which one fits. Run: shoal doctor", choiceWait))
		}
	}
}

// replace changes the folders only after the whole archive is unpacked.
func replace(dir string, archive *os.File, folders []string, limit int64) (Size, error) {
	const staging = "unpacking"
	volume, err := os.OpenRoot(dir)
	if err != nil {
		return Size{}, err
	}
	defer volume.Close()
	defer os.RemoveAll(filepath.Join(dir, staging))
	if err := errors.Join(volume.RemoveAll(staging), volume.Mkdir(staging, 0o700)); err != nil {
		return Size{}, err
	}
	to, err := volume.OpenRoot(staging)
	if err != nil {
		return Size{}, err
	}
	defer to.Close()
	size, err := unpack(to, archive, folders, limit)
	if err != nil {
		return Size{}, err
	}
	for _, folder := range folders {
		at := FilesDir + folder
		err = errors.Join(err, volume.MkdirAll(filepath.Dir(at), 0o777), volume.RemoveAll(at), volume.Rename(staging+folder, at))
	}
	return size, err
}
