package main

import (
	"encoding/json"
	"fmt"
	"os"
)

// scaleRun is what bench/scale has measured at one size.
type scaleRun struct {
	Nodes int
	Idle  map[string]struct {
		PeakMiB float64 `json:"peak_mib"`
		Traffic float64 `json:"mb_per_second"`
	}
	PodBytes     int     `json:"pod_bytes"`
	AdapterBytes int     `json:"adapter_bytes"`
	NewModel     float64 `json:"new_model_seconds"`
	ScaleUpCPU   float64 `json:"scale_up_cpu_seconds"`
	Restarts     map[string]struct{ Seconds, Dropped float64 }
}

func readScale(file string) (runs []scaleRun, err error) {
	raw, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(raw, &runs); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return runs, nil
}

// Dropped returns how many models the nodes have given up in all restarts.
func (r scaleRun) Dropped() (models float64) {
	for _, restart := range r.Restarts {
		models += restart.Dropped
	}
	return models
}

func kilobytes(bytes int) string { return fmt.Sprintf("%.0f KB", float64(bytes)/1e3) }
