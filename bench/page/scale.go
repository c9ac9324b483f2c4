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
	Status       float64 `json:"status_seconds"`
	Restarts     map[string]struct{ Seconds, Dropped float64 }
}

// fleetRun is what bench/fleet has measured at one size.
type fleetRun struct {
	Engine           string
	Models, Clusters int
	Seconds          float64 `json:"settle_seconds"`
	CPU              float64 `json:"cpu_seconds"`
	PeakMiB          float64 `json:"peak_mib"`
}

// pushRun is what bench/push has measured.
type pushRun struct {
	Models []struct {
		Files        int
		FileBytes    float64 `json:"file_bytes"`
		CPU          float64 `json:"cpu_seconds"`
		PeakMiB      int     `json:"peak_mib"`
		AgainPeakMiB int     `json:"again_peak_mib"`
	}
}

func readJSON[T []scaleRun | []fleetRun | pushRun](file string) (runs T, err error) {
	raw, err := os.ReadFile(file)
	if err != nil {
		return runs, err
	}
	if err := json.Unmarshal(raw, &runs); err != nil {
		return runs, fmt.Errorf("%s: %w", file, err)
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
