package migrate

import (
	"context"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// replaceDownloads removes the init containers that do nothing but download, and mounts claims in place of their files.
func (m *migration) replaceDownloads(ctx context.Context) error {
	for _, c := range slices.Clone(m.pod.InitContainers) {
		isWritable := func(v corev1.VolumeMount) bool { return !v.ReadOnly && m.canHoldModel(v.Name) }
		if c.RestartPolicy != nil || !slices.ContainsFunc(c.VolumeMounts, isWritable) { // the former is a sidecar
			continue
		}
		if err := m.noteIfUnclear("the init container "+c.Name, m.replaceDownloader(ctx, &c)); err != nil {
			return err
		}
	}
	return nil
}

func (m *migration) replaceDownloader(ctx context.Context, c *corev1.Container) error {
	downloads, err := m.readDownloads(ctx, c)
	if err != nil || len(downloads) == 0 {
		return err
	}
	places := make([]place, len(downloads))
	for i := range downloads {
		if places[i], err = m.checkDownload(c, &downloads[i]); err != nil {
			return err
		}
		if slices.ContainsFunc(slices.Concat(m.replaced, places[:i]), places[i].overlaps) {
			return unclear("two downloads of different sources go into one folder")
		}
	}
	m.pod.InitContainers = slices.DeleteFunc(m.pod.InitContainers, func(other corev1.Container) bool { return other.Name == c.Name })
	for i, d := range downloads {
		added, err := m.addModel(ctx, d.from, d.hubName)
		if err != nil {
			return err
		}
		if err := m.mountInstead(ctx, places[i], added, d.part); err != nil {
			return err
		}
		m.note("the claim %s replaces the init container %s", added.object.Name, c.Name)
	}
	return nil
}

// readDownloads returns the downloads of a container. It joins those that get files of one source into one folder.
func (m *migration) readDownloads(ctx context.Context, c *corev1.Container) (downloads []download, err error) {
	if len(c.Command)+len(c.Args) == 0 {
		return nil, unclear("its command is in its image")
	}
	calls, err := m.calls(ctx, c)
	if err != nil {
		return nil, err
	}
	withoutFiles := func(d download) download {
		d.from.include = nil
		return d
	}
	for _, call := range calls {
		d, err := readDownload(call)
		if err != nil {
			return nil, err
		} else if d == nil {
			continue
		}
		switch i := slices.IndexFunc(downloads, func(o download) bool { return reflect.DeepEqual(withoutFiles(o), withoutFiles(*d)) }); {
		case i < 0:
			downloads = append(downloads, *d)
		case len(d.from.include) == 0 || len(downloads[i].from.include) == 0:
			downloads[i].from.include = nil
		default:
			downloads[i].from.include = slices.Compact(slices.Sorted(slices.Values(slices.Concat(downloads[i].from.include, d.from.include))))
		}
	}
	return downloads, nil
}

// checkDownload completes a download, and returns where its files go.
func (m *migration) checkDownload(c *corev1.Container, d *download) (place, error) {
	d.from = m.withOptions(d.from)
	if _, err := d.from.source(); err != nil {
		return place{}, err
	}
	to, ok := placeOf(c, d.dir)
	if !ok || strings.Contains(d.dir, unknown) {
		return place{}, unclear("it downloads to a folder that is not known to be in a volume")
	}
	if other, ok := placeOf(c, d.orDir); ok && m.isNamed(other) {
		to = other
	} else if ok && !m.isNamed(to) {
		m.note("check the mount: ossutil 1 would copy the folder itself to %s, and ossutil 2 its content to %s", d.orDir, d.dir)
	}
	if !slices.ContainsFunc(m.containers(), func(other *corev1.Container) bool { return other.Name != c.Name && to.isSeenBy(other) }) {
		return place{}, unclear("no other container mounts what it downloads")
	}
	d.from.secret = m.findSecret(c, d.from)
	return to, nil
}
