package sources

import (
	"path"
	"strings"

	"github.com/shoal-project/shoal/api/v1alpha1"
	"github.com/shoal-project/shoal/internal/source/bucket"
	"github.com/shoal-project/shoal/internal/text/problem"
)

// CheckOutsideRegistry returns an *Error if a source is the folder of the built-in registry, lies in
// it, or contains it. That folder has the images of all namespaces. registryURL is s3://BUCKET/FOLDER,
// oss://BUCKET/FOLDER, or "" if the registry has no bucket.
//
// It ignores the source's host and protocol, because one store can have many of both. If the bucket
// itself has a second name, package bucket still refuses the registry's objects.
func CheckOutsideRegistry(s *v1alpha1.ModelSource, registryURL string) error {
	if registryURL == "" {
		return nil
	}
	_, bucketAndFolder, _ := strings.Cut(registryURL, "://")
	own := folderName(bucketAndFolder)
	for _, folder := range foldersOf(s) {
		isInside, isParent := strings.HasPrefix(folder, own), strings.HasPrefix(own, folder)
		if isInside || isParent {
			return &Error{Err: problem.New("the source overlaps %s, the folder of the built-in "+
				"registry (registry.bucket.url)", registryURL).Advise(problem.Helm|problem.Models,
				"name a folder beside it, or a bucket with another name")}
		}
	}
	return nil
}

// foldersOf returns what a source may mean in a store that also speaks S3, as /BUCKET/FOLDER/.
func foldersOf(s *v1alpha1.ModelSource) []string {
	switch {
	case s.S3 != nil:
		return foldersAt(s.S3.Endpoint, string(s.S3.Bucket), s.S3.Path)
	case s.OSS != nil:
		return foldersAt(s.OSS.Endpoint, string(s.OSS.Bucket), s.OSS.Path)
	case s.GCS != nil:
		return foldersAt(s.GCS.Endpoint, s.GCS.Bucket, s.GCS.Path)
	}
	return nil
}

func foldersAt(endpoint v1alpha1.Endpoint, name string, folder v1alpha1.Path) []string {
	all := []string{folderName(name, string(folder))}
	if at, err := bucket.ParseEndpoint(string(endpoint)); err == nil {
		// The endpoint's path comes before the bucket, or after it if the host names the bucket.
		all = append(all, folderName(at.Path, name, string(folder)))
		all = append(all, folderName(name, at.Path, string(folder)))
	}
	return all
}

// folderName returns one spelling for all that a store on a file system may take for the same folder.
func folderName(elements ...string) string {
	name := path.Clean("/" + strings.Join(elements, "/"))
	return strings.ToLower(strings.TrimSuffix(name, "/")) + "/"
}
