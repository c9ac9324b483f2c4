package state

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestUsesAreLimited(t *testing.T) {
	saved := Folder{Dir: t.TempDir()}
	if err := os.WriteFile(filepath.Join(saved.Dir, usesFile), []byte(`[{"model":`), 0o600); err != nil {
		t.Fatal(err)
	}
	uses, err := LoadUses(saved)
	if err == nil {
		t.Error("a damaged file is not reported")
	}
	for i := range maxEndedUses + 10 {
		if _, err := uses.Update(map[string]int32{"busy": 2, fmt.Sprintf("m%03d", i): 1}, time.Unix(int64(1000+i), 0)); err != nil {
			t.Fatal(err)
		}
	}
	if uses, err = LoadUses(saved); err != nil {
		t.Fatal(err)
	}
	all, err := uses.Update(map[string]int32{"busy": 2}, time.Unix(5000, 0))
	if err != nil || len(all) != 1+maxEndedUses || all[0].Pods != 2 || all[1].Model != "m010" || all[maxEndedUses].Ended != 5000 {
		t.Errorf("%+v, %v", all, err)
	}
}
