package eviction

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shoal-project/shoal/peer/memory"
)

const signal = "memory.available"

// parseConfig reads the kubelet's answer to GET /configz, which has the result of its flags and of all its files.
// machine is the size of the machine's memory.
func parseConfig(raw []byte, machine int64) (memory.Thresholds, error) {
	var answer struct {
		KubeletConfig *struct{ EvictionHard, EvictionSoft, EvictionMinimumReclaim map[string]string }
	}
	if err := json.Unmarshal(raw, &answer); err != nil {
		return memory.Thresholds{}, err
	}
	config := answer.KubeletConfig
	if config == nil {
		return memory.Thresholds{}, errors.New("it has no field kubeletconfig")
	}
	hard, hardErr := parseThreshold(config.EvictionHard[signal], machine)
	soft, softErr := parseThreshold(config.EvictionSoft[signal], machine)
	reclaim, reclaimErr := parseAmount(config.EvictionMinimumReclaim[signal], machine)
	if err := errors.Join(hardErr, softErr, reclaimErr); err != nil {
		return memory.Thresholds{}, err
	}
	// Once the kubelet has begun, it evicts until the minimum reclaim is available above the threshold. It applies only
	// the hard threshold to the cgroup of all Pods (Kubernetes, addAllocatableThresholds).
	t := memory.Thresholds{Complete: true}
	if hard > 0 {
		t.Pods = hard + reclaim
	}
	if higher := max(hard, soft); higher > 0 {
		t.Node = higher + reclaim
	}
	return t, nil
}

func parseThreshold(text string, machine int64) (int64, error) {
	if text == "100%" { // like 0%, this turns a threshold off
		return 0, nil
	}
	return parseAmount(text, machine)
}

// maxQuantity limits the length of a quantity and of its exponent: 1e-999999999 takes minutes to parse.
const maxQuantity, maxExponent = 40, len("e-99")

// parseAmount returns the bytes of a quantity such as 500Mi, or of a share such as 7.5%. They are at most machine.
func parseAmount(text string, machine int64) (int64, error) {
	if text == "" {
		return 0, nil
	}
	wrong := fmt.Errorf("%s is %.40q, which is neither a size nor a share", signal, text)
	if number, isShare := strings.CutSuffix(text, "%"); isShare {
		percent, err := strconv.ParseFloat(number, 64)
		if isValid := err == nil && percent >= 0 && percent <= 100; !isValid {
			return 0, wrong
		}
		return int64(float64(machine) * percent / 100), nil
	}
	if e := strings.IndexAny(text, "eE"); len(text) > maxQuantity || e >= 0 && len(text)-e > maxExponent {
		return 0, wrong
	}
	size, err := resource.ParseQuantity(text)
	switch {
	case err != nil || size.Sign() < 0:
		return 0, wrong
	case size.CmpInt64(machine) > 0:
		return machine, nil
	}
	return size.Value(), nil
}

// fromAllocatable derives the hard threshold from the node's allocatable memory. sizes are those of memory.Sizes.
//
// The kubelet limits the cgroup of all Pods to the memory that is not reserved for the system. Allocatable is that limit
// minus the hard threshold. Example: the machine has 64 GiB, the cgroup 60 GiB, and 57 GiB are allocatable. Then the
// threshold is 3 GiB. Without such a cgroup, the result is 7 GiB: too high, and therefore safe.
func fromAllocatable(allocatable int64, sizes []int64) (t memory.Thresholds, ok bool) {
	// A smaller limit is that of the peer's own Pod.
	larger := slices.DeleteFunc(slices.Clone(sizes), func(size int64) bool { return size < allocatable })
	if allocatable <= 0 || len(larger) == 0 {
		return t, false
	}
	hard := slices.Min(larger) - allocatable
	return memory.Thresholds{Node: hard, Pods: hard}, true
}
