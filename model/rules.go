package model

import "fmt"

// Rules is a version of the packing rules. They say which files of a source belong to a model, which
// of them are executable, and how they are divided into layers. The same source and the same rules
// always give the same digest, so a lost image can be packed again by a later version of Shoal.
//
// The zero value stands for CurrentRules.
type Rules int

const (
	// Rules1 are the rules of all images whose rules were not recorded.
	Rules1 Rules = 1
	// Rules2 leave out the files of tools in every source, let patterns name folders, keep programs
	// executable, and group large files only as much as needed.
	Rules2 Rules = 2
	// CurrentRules are the rules for new images.
	CurrentRules = Rules2
)

// Check returns an error if this version of Shoal does not know the rules.
func (r Rules) Check() error {
	if r < 0 || r > CurrentRules {
		return fmt.Errorf("the packing rules %d are unknown to this version of Shoal, whose newest are %d: upgrade Shoal", r, CurrentRules)
	}
	return nil
}
