package conditions

import (
	"os"
	"regexp"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/internal/text/problem"
)

// If the manual says that the operator acts on a condition, or if a reason has the remedy of package
// stuck, tenants hear who must act.
func TestReasonsOfTheOperatorNameWhoActs(t *testing.T) {
	text, err := os.ReadFile("../../cmd/internal/reference/reasons.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var sections []struct {
		Reasons []struct{ Name, In, Who, Do string }
	}
	if err := yaml.Unmarshal(text, &sections); err != nil {
		t.Fatal(err)
	}
	known := map[string]bool{}
	for _, section := range sections {
		for _, r := range section.Reasons {
			known[r.Name] = true
			isOfCondition := condition.MatchString(r.In)
			if (isOfCondition && r.Who == "operator" || r.Do == "remedy") && Needs(r.Name)&^problem.Tenant == 0 {
				t.Errorf("the reason %s needs no rights", r.Name)
			}
		}
	}
	for reason := range needs {
		if !known[reason] {
			t.Errorf("the manual has no reason %s", reason)
		}
	}
}

var condition = regexp.MustCompile("`[A-Z]\\w+`|conditions")
