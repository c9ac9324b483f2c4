// Command registry is distribution's registry with its blobs in a folder. Its own command also has
// the storage drivers of three clouds, which are a tenth of all that make tools would compile.
package main

import (
	"os"

	"github.com/distribution/distribution/v3/registry"
	_ "github.com/distribution/distribution/v3/registry/auth/htpasswd"
	_ "github.com/distribution/distribution/v3/registry/auth/token"
	_ "github.com/distribution/distribution/v3/registry/storage/driver/filesystem"
)

func main() {
	if registry.RootCmd.Execute() != nil { // it has printed the error
		os.Exit(1)
	}
}
