package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/shoal-project/shoal/internal/text/userinput"
	"github.com/shoal-project/shoal/tracker/wire"
)

// readDesired returns the desired set that all documents of a file form together.
func readDesired(file string, stdin io.Reader) (wire.Desired, error) {
	documents, err := userinput.ReadYAML(file, stdin, userinput.MaxObjects)
	if err != nil {
		return wire.Desired{}, err
	}
	name := userinput.Name(file)
	set := wire.Desired{Models: []wire.DesiredModel{}}
	hasModels := false
	for _, d := range documents {
		part, err := userinput.Decode[wire.Desired](d.Value)
		if err == nil {
			err = checkDesired(part)
		}
		if err != nil {
			return wire.Desired{}, fmt.Errorf("%s, document %d: %w", name, d.Number, err)
		}
		hasModels = hasModels || part.Models != nil
		set.Models = append(set.Models, part.Models...)
		set.Registries = append(set.Registries, part.Registries...)
	}
	if !hasModels {
		return wire.Desired{}, fmt.Errorf("%s has no models, and nothing was changed: "+
			`to remove all models from all nodes, write "models: []"`, name)
	}
	return set, nil
}

// warnWithoutNodes names the models that say nothing about nodes. Users may expect all nodes to get them.
func warnWithoutNodes(w io.Writer, set wire.Desired) {
	for _, m := range set.Models {
		if m.Nodes == nil && !m.AllNodes {
			fmt.Fprintf(w, "warning: no node gets the model %q: add \"allNodes: true\", or \"nodes: []\" if you mean none\n", m.Name)
		}
	}
}

// checkDesired refuses values that the tracker would accept, but that no node or mirror can use.
func checkDesired(set wire.Desired) error {
	for _, m := range set.Models {
		if m.Reference == "" {
			return fmt.Errorf("model %q has no reference: give registry/repository:tag or @digest", m.Name)
		}
		if _, err := userinput.ParseReference(m.Reference); err != nil {
			return fmt.Errorf("model %q: %w", m.Name, err)
		}
	}
	for i, host := range set.Registries {
		if strings.ContainsAny(host, "/@ ,") {
			return fmt.Errorf("registries, item %d: write only HOST or HOST:PORT", i+1)
		}
	}
	return nil
}
