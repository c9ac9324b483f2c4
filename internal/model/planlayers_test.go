package model

import (
	"strconv"
	"strings"
	"testing"
)

// A broken or hostile source can list sizes that fit into no image.
func TestTooLargeForLayers(t *testing.T) {
	var files []File
	for i := range MaxLayers + 1 {
		files = append(files, File{Path: strconv.Itoa(i), Size: maxFileSize})
	}
	if _, _, err := PlanLayers(files); err == nil || !strings.Contains(err.Error(), "too large") {
		t.Errorf("got %v", err)
	}
}
