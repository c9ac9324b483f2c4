// Package modelfacts reads what the files of a model say about it: architecture, size, precision and licence. Package
// publish calls it. The same files always give the same facts. What the files do not say clearly is left out.
package modelfacts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/shoal-project/shoal/internal/model/weights"
	"github.com/shoal-project/shoal/internal/stream"
	"github.com/shoal-project/shoal/internal/text/userinput"
)

// Facts describe a model. Package model explains the fields, in its type Metadata.
type Facts struct {
	Architecture, Family    string
	Parameters              int64
	Precision, Quantization string
	Licenses                []string
}

// Files are the files of a model.
type Files struct {
	// Sizes has the size of each file in bytes, by its path.
	Sizes map[string]int64
	// Open opens a file, of which perhaps only the beginning is read. Several goroutines call it.
	Open func(ctx context.Context, path string) (io.ReadCloser, error)
}

const (
	// maxText is how much of a configuration, model card or licence is read, in bytes.
	maxText = 1 << 20
	// maxShards is the most headers that are read. Models with a trillion parameters have about 300 shards.
	maxShards = 2000
	// maxHeaders is how much is read of all shards but the first, in bytes. Those 300 shards need about 40 MB.
	maxHeaders = 128 << 20
	// maxItems limits the lists of a configuration. The longest real ones name some thousand layers or labels.
	maxItems = 200_000
	// parallelReads hides the round trips to a registry.
	parallelReads = 8
)

// config is what Read needs of config.json (transformers) and model_index.json (diffusers).
type config struct {
	Architectures []string `json:"architectures"`
	Pipeline      string   `json:"_class_name"`
	ModelType     string   `json:"model_type"`
	Type          string   `json:"dtype"`
	TorchType     string   `json:"torch_dtype"` // the name before transformers 4.56
	Quantization  struct {
		Method string `json:"quant_method"`
		Bits   int64  `json:"bits"`
	} `json:"quantization_config"`
}

// Read reads a few small files, and the headers of the weights. The error is that of files.Open or of its readers.
func Read(ctx context.Context, files Files) (Facts, error) {
	var settings, card, license []byte
	var found tensors
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelReads)
	readFirst := func(into *[]byte, names ...string) {
		group.Go(func() (err error) {
			*into, err = files.readFirst(ctx, names)
			return err
		})
	}
	readFirst(&settings, "config.json", pipelineFile)
	readFirst(&card, "README.md", "readme.md")
	readFirst(&license, "LICENSE", "LICENSE.txt", "LICENSE.md")
	var mu sync.Mutex
	shards := mainWeights(files.Sizes)
	if len(shards) > maxShards {
		shards = nil
	}
	var headerBytes atomic.Int64
	for i, name := range shards {
		group.Go(func() error {
			counter := &headerBytes
			if i == 0 { // it names the architecture, which must not depend on the order of the reads
				counter = nil
			}
			contents, ok, err := files.readContents(ctx, name, counter)
			mu.Lock()
			defer mu.Unlock()
			found.add(contents, ok, i == 0)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return Facts{}, err
	}
	var c config
	_ = stream.UnmarshalJSON(settings, &c, maxItems) // it skips values of another type, and other files say nothing
	facts := Facts{
		Architecture: word(cmp.Or(append(c.Architectures, c.Pipeline, c.ModelType, found.first.Architecture)...)),
		Family:       word(cmp.Or(c.ModelType, found.first.Architecture)),
		Parameters:   found.parameters(c),
		Precision:    cmp.Or(found.precision(), knownPrecision(cmp.Or(c.Type, c.TorchType))),
		Quantization: word(cmp.Or(c.Quantization.Method, found.quantization())),
		Licenses:     licenses(card, found.first, license),
	}
	return facts, nil
}

// readFirst returns the beginning of the first of these files that exists, in UTF-8.
func (f Files) readFirst(ctx context.Context, names []string) ([]byte, error) {
	for _, name := range names {
		if f.Sizes[name] == 0 {
			continue
		}
		r, err := f.Open(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("read %q: %w", name, err)
		}
		defer r.Close()
		raw, err := io.ReadAll(io.LimitReader(r, maxText))
		if err != nil {
			return nil, fmt.Errorf("read %q: %w", name, err)
		}
		return userinput.Text(raw), nil
	}
	return nil, nil
}

// readContents reads a header, and adds its bytes to counter unless that is nil. Past maxHeaders, ok is false.
func (f Files) readContents(ctx context.Context, name string, counter *atomic.Int64) (c weights.Contents, ok bool, err error) {
	if counter != nil && counter.Load() > maxHeaders {
		return c, false, nil
	}
	r, err := f.Open(ctx, name)
	if err == nil {
		defer r.Close()
		c, ok, err = weights.ReadContents(name, headerReader{r, counter}, f.Sizes[name])
	}
	if err != nil && !errors.Is(err, errManyHeaders) {
		return c, false, fmt.Errorf("read %q: %w", name, err)
	}
	return c, ok, nil
}

var errManyHeaders = errors.New("the headers are too large")

// headerReader fails once all readers with its counter have read more than maxHeaders.
type headerReader struct {
	io.Reader
	counter *atomic.Int64 // may be nil
}

// Read implements io.Reader.
func (r headerReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	if r.counter != nil && r.counter.Add(int64(n)) > maxHeaders {
		return 0, errManyHeaders
	}
	return n, err
}

var plainWord = regexp.MustCompile(`^[\w.+-]{1,100}$`)

// word returns text if it is a name, and "" otherwise. So facts are safe to print.
func word(text string) string {
	if !plainWord.MatchString(text) {
		return ""
	}
	return text
}
