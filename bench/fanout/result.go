package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

// result is one run of one scenario. Copies are the bytes of layers that were sent, divided by the size of the models.
type result struct {
	Scenario       string  `json:"scenario"`
	Transport      string  `json:"transport"`
	Nodes          int     `json:"nodes"`
	Size           int64   `json:"size"`
	Rate           string  `json:"rate"`
	SizeOverRate   float64 `json:"size_over_rate_s"`
	BoundS         float64 `json:"bound_s"` // one node alone, by plain HTTP
	FirstS         float64 `json:"first_s"`
	MedianS        float64 `json:"median_s"`
	LastS          float64 `json:"last_s"`
	Ratio          float64 `json:"ratio"` // LastS / BoundS
	RegistryCopies float64 `json:"origin_copies"`
	MirrorCopies   float64 `json:"mirror_copies"`
	Rescues        int64   `json:"rescues"` // pieces that were leased again, because their holders seemed not to send them
	DuplicateRatio float64 `json:"duplicate_ratio"`
	CPUNode        float64 `json:"cpu_s_per_gib_node"` // until the nodes were idle again
	CPUMirror      float64 `json:"cpu_s_per_gib_mirror"`
	// CPUBusy is the share of the CPUs' time that was used during the run, or that the hypervisor took away. If it is close to 1, the CPUs
	// limit the speed, not the links.
	CPUBusy      float64 `json:"cpu_busy"`
	RSSAnonMiB   float64 `json:"rss_anon_mib_max"`
	RSSMirrorMiB float64 `json:"rss_anon_mib_mirror"`
	// LinkOverhead is the share by which the links carried more than the bytes of layers: 0.005 is 0.5 %.
	LinkOverhead float64 `json:"link_overhead"`
	// ThinCopies is what the link between the zones carried to the second zone, with all headers.
	ThinCopies        float64 `json:"thin_link_copies,omitempty"`
	MirrorBytesByNode []int64 `json:"origin_bytes_by_node"`
	// Runs is of how many runs this is the median. The next three are Ratio, MirrorCopies and CPUNode of the program of --before.
	Runs         int     `json:"runs"`
	BeforeRatio  float64 `json:"before_ratio,omitempty"`
	BeforeCopies float64 `json:"before_mirror_copies,omitempty"`
	BeforeCPU    float64 `json:"before_cpu_s_per_gib_node,omitempty"`
	Verified     bool    `json:"verified"`
	Commit       string  `json:"commit"`
	Machine      string  `json:"machine"`
}

// revision is the commit from which this program was built. The Makefile sets it.
var revision string

// baseline is what the same links do without Shoal.
type baseline struct {
	Name  string  `json:"name"`
	Nodes int     `json:"nodes"`
	LastS float64 `json:"last_s"`
	Ratio float64 `json:"ratio"`
}

// median returns the run with the median ratio.
func median(runs []result) result {
	runs = slices.Clone(runs)
	slices.SortFunc(runs, func(a, b result) int { return cmp.Compare(a.Ratio, b.Ratio) })
	return runs[len(runs)/2]
}

func writeTable(w io.Writer, results []result) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "SCENARIO\tNODES\tRATE\tTLS\tBOUND\tFIRST\tMEDIAN\tLAST\tRATIO\tREGISTRY\tMIRROR\tTWICE\tCPU/GIB\tBUSY\tMEMORY\t")
	for _, r := range results {
		fmt.Fprintf(t, "%s\t%d\t%s\t%s\t%.2f s\t%.2f s\t%.2f s\t%.2f s\t%.3f\t%.3f\t%.3f\t%.2f %%\t%.1f s\t%.0f %%\t%.0f MiB\t\n",
			r.Scenario, r.Nodes, r.Rate, r.Transport, r.BoundS, r.FirstS, r.MedianS, r.LastS, r.Ratio,
			r.RegistryCopies, r.MirrorCopies, 100*r.DuplicateRatio, r.CPUNode, 100*r.CPUBusy, r.RSSAnonMiB)
	}
	return t.Flush()
}
