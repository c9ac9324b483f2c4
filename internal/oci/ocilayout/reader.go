package ocilayout

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"slices"
	"strings"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/shoal-project/shoal/internal/model"
)

const (
	// maxManifests limits the manifests of a layout, which are all read to find referrers.
	maxManifests = 16384
	// modelPackSuffix is model.ModelPackSuffix, which this package must not import.
	modelPackSuffix = "-modelpack"
)

// image is one image of a layout, with what belongs to it.
type image struct {
	files files
	// reference is the image's tag, or its digest if it has none.
	reference string
	tags      map[string]digest.Digest
	manifests map[digest.Digest]ocispec.Descriptor
	referrers map[digest.Digest][]ocispec.Descriptor // by subject
	// parts are the manifests that an index lists, or that have a subject.
	parts map[digest.Digest]bool
}

// manifest has the fields of manifests and indexes that refer to other content.
type manifest struct {
	Manifests []ocispec.Descriptor `json:"manifests"`
	Config    *ocispec.Descriptor  `json:"config"`
	Layers    []ocispec.Descriptor `json:"layers"`
	Subject   *ocispec.Descriptor  `json:"subject"`
}

// findImage returns the image that reference names. Without a reference, the layout must have only one. It returns an
// error if a blob of the image is missing or has the wrong size.
func findImage(from files, reference string) (*image, error) {
	index, err := readIndex(from)
	if err != nil {
		return nil, err
	}
	m := &image{
		files: from, tags: map[string]digest.Digest{}, manifests: map[digest.Digest]ocispec.Descriptor{},
		referrers: map[digest.Digest][]ocispec.Descriptor{}, parts: map[digest.Digest]bool{},
	}
	if err := m.addManifests(index.Manifests); err != nil {
		return nil, err
	}
	root, err := m.choose(index.Manifests, reference)
	if err != nil {
		return nil, err
	}
	repository, tag := splitName(nameOf(root))
	for _, entry := range index.Manifests {
		if other, tag := splitName(nameOf(entry)); other == repository && tag != "" {
			m.tags[tag] = entry.Digest
		}
		if suffix := cosignSuffix(entry); suffix != "" {
			m.tags[strings.Replace(root.Digest.String(), ":", "-", 1)+suffix] = entry.Digest
		}
	}
	if m.reference = root.Digest.String(); tag != "" {
		m.reference, m.tags[tag] = tag, root.Digest
	}
	isNamed := func(e ocispec.Descriptor) bool { return nameOf(e) != "" || !model.IsManifest(e.MediaType) }
	return m, m.checkComplete(root, slices.DeleteFunc(index.Manifests, isNamed))
}

// addManifests records the manifests that entries lead to. It skips damaged ones, which may belong to other images.
func (m *image) addManifests(entries []ocispec.Descriptor) error {
	for todo := slices.Clone(entries); len(todo) > 0; todo = todo[1:] {
		desc := ocispec.Descriptor{MediaType: todo[0].MediaType, Digest: todo[0].Digest, Size: todo[0].Size}
		if _, known := m.manifests[desc.Digest]; known || !model.IsManifest(desc.MediaType) {
			continue
		}
		if len(m.manifests) == maxManifests || len(todo) > 4*maxManifests {
			return fmt.Errorf("it has more than %d manifests: copy the image into a layout of its own", maxManifests)
		}
		m.manifests[desc.Digest] = desc
		content, err := m.readManifest(desc)
		if err != nil {
			continue
		}
		for _, child := range content.Manifests {
			m.parts[child.Digest] = true
		}
		if todo = append(todo, content.Manifests...); content.Subject != nil {
			m.parts[desc.Digest] = true
			m.referrers[content.Subject.Digest] = append(m.referrers[content.Subject.Digest], desc)
		}
	}
	return nil
}

func (m *image) readManifest(desc ocispec.Descriptor) (content manifest, err error) {
	if err := m.checkBlob(desc); err != nil {
		return content, err
	}
	raw, err := readDocument(m.files, blobName(desc.Digest))
	if err != nil {
		return content, err
	}
	if desc.Digest.Algorithm().FromBytes(raw) != desc.Digest || json.Unmarshal(raw, &content) != nil {
		return content, fmt.Errorf("its manifest %s is damaged: transfer it again", desc.Digest)
	}
	return content, nil
}

func (m *image) checkBlob(desc ocispec.Descriptor) error {
	if err := desc.Digest.Validate(); err != nil {
		return fmt.Errorf("a manifest lists %.100q: %w", desc.Digest, err)
	}
	f, err := m.files.open(blobName(desc.Digest))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("it lacks %s: transfer it again, with all platforms of the image", blobName(desc.Digest))
	case err != nil:
		return err
	case f.Size() != desc.Size:
		err = fmt.Errorf("its %s has %d of %d bytes: transfer it again", blobName(desc.Digest), f.Size(), desc.Size)
	}
	return errors.Join(err, f.close())
}

// checkComplete checks the sizes of the files of an image, so that a copy does not fail after hours. It also checks the
// entries without a name, because a signature that cannot be read would be left out unnoticed.
func (m *image) checkComplete(root ocispec.Descriptor, unnamed []ocispec.Descriptor) error {
	seen := map[digest.Digest]bool{}
	for _, desc := range unnamed {
		if _, err := m.readManifest(desc); err != nil {
			return err
		}
	}
	for todo := []ocispec.Descriptor{root}; len(todo) > 0; todo = todo[1:] {
		if seen[todo[0].Digest] {
			continue
		}
		seen[todo[0].Digest] = true
		content, err := m.readManifest(todo[0])
		if err != nil {
			return err
		}
		if content.Config != nil {
			content.Layers = append(content.Layers, *content.Config)
		}
		for _, blob := range content.Layers {
			if err := m.checkBlob(blob); err != nil && len(blob.URLs) == 0 { // other layers are not in the layout
				return err
			}
		}
		todo = append(todo, m.referrers[todo[0].Digest]...)
		for _, child := range content.Manifests {
			if model.IsManifest(child.MediaType) {
				todo = append(todo, child)
			}
		}
	}
	return nil
}

// choose returns the entry that reference names.
func (m *image) choose(entries []ocispec.Descriptor, reference string) (ocispec.Descriptor, error) {
	images := slices.DeleteFunc(slices.Clone(entries), func(e ocispec.Descriptor) bool { return m.isAttached(e, entries) })
	found := images
	if reference != "" {
		found = slices.DeleteFunc(slices.Clone(entries), func(e ocispec.Descriptor) bool {
			_, tag := splitName(nameOf(e))
			return reference != nameOf(e) && reference != tag && reference != e.Digest.String()
		})
	}
	if part, ok := m.manifests[digest.Digest(reference)]; ok && len(found) == 0 {
		return part, nil
	}
	isOther := func(e ocispec.Descriptor) bool { return e.Digest != found[0].Digest }
	switch {
	case len(images) == 0 && len(found) == 0:
		return ocispec.Descriptor{}, errors.New("it has no image: if a copy into it was stopped, run that copy again")
	case len(found) == 0:
		return ocispec.Descriptor{}, fmt.Errorf("it has no image %s: add one of %s to its path", reference, listOf(images))
	case slices.ContainsFunc(found, isOther):
		return ocispec.Descriptor{}, fmt.Errorf("it has several images: add one of %s to its path", listOf(found))
	}
	return found[max(0, slices.IndexFunc(found, func(e ocispec.Descriptor) bool { return nameOf(e) != "" }))], nil
}

// tagOfAttachment matches the tags of cosign's signatures and of lists of referrers.
var tagOfAttachment = regexp.MustCompile(`^sha\d+-[0-9a-f]{64}(\.\w+)?$`)

// isAttached reports whether an entry belongs to another image.
func (m *image) isAttached(entry ocispec.Descriptor, entries []ocispec.Descriptor) bool {
	name := nameOf(entry)
	_, tag := splitName(name)
	if model, ok := strings.CutSuffix(name, modelPackSuffix); ok {
		return slices.ContainsFunc(entries, func(e ocispec.Descriptor) bool { return nameOf(e) == model })
	}
	return name == "" && m.parts[entry.Digest] || tagOfAttachment.MatchString(tag) || cosignSuffix(entry) != ""
}

// cosignSuffix returns how the tag of an entry ends that "cosign save" has written without one, or "".
func cosignSuffix(entry ocispec.Descriptor) string {
	switch entry.Annotations["kind"] {
	case "dev.cosignproject.cosign/sigs":
		return ".sig"
	case "dev.cosignproject.cosign/atts":
		return ".att"
	}
	return ""
}

// listOf returns how a user selects each of the entries.
func listOf(entries []ocispec.Descriptor) string {
	const most = 10
	var choices []string
	for _, e := range entries[:min(most, len(entries))] {
		name := nameOf(e)
		isTwin := func(other ocispec.Descriptor) bool { return nameOf(other) == name && other.Digest != e.Digest }
		if name == "" || slices.ContainsFunc(entries, isTwin) {
			choices = append(choices, "@"+e.Digest.String())
		} else {
			choices = append(choices, fmt.Sprintf("%.300q", ":"+name))
		}
	}
	if len(entries) > most {
		choices = append(choices, fmt.Sprintf("and %d more", len(entries)-most))
	}
	return strings.Join(choices, ", ")
}
