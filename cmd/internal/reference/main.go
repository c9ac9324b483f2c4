// Command reference writes two pages of the manual: api.md from the CRDs, and reasons.md from reasons.yaml. Run it with
// make generate. Its tests fail if a page is outdated, or if the code has a reason that reasons.yaml lacks.
package main

import (
	"fmt"
	"os"
	"path/filepath"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: reference FOLDER-OF-CRDS FOLDER-OF-PAGES")
		os.Exit(2)
	}
	if err := write(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, "reference:", err)
		os.Exit(1)
	}
}

func write(crds, docs string) error {
	api, err := apiPage(crds)
	if err != nil {
		return err
	}
	reasons, err := reasonsPage()
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(docs, "api.md"), []byte(api), 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(docs, "reasons.md"), []byte(reasons), 0o644)
}
