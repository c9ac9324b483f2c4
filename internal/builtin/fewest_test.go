package builtin

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func reach(lacks int) func([]int) bool {
	return func(sizes []int) bool {
		sum := 0
		for _, size := range sizes {
			sum += size
		}
		return sum >= lacks
	}
}

func TestOf(t *testing.T) {
	sizes := []int{1, 8, 4, 20}
	for lacks, want := range map[int][]int{0: nil, 1: {1}, 9: {1, 8}, 10: {8, 4}, 14: {20}, 21: {1, 20}, 33: sizes, 34: nil} {
		if got := Fewest(sizes, reach(lacks)); !slices.Equal(got, want) {
			t.Errorf("for %d: %v, want %v", lacks, got, want)
		}
	}
}

func TestEnoughAndNoMore(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		sizes := random.Perm(30)[:random.IntN(8)]
		isEnough := reach(random.IntN(100))
		chosen := Fewest(sizes, isEnough)
		if isEnough(chosen) != isEnough(sizes) {
			t.Fatalf("%v of %v", chosen, sizes)
		}
		for i, size := range chosen {
			isNeedless := isEnough(slices.Delete(slices.Clone(chosen), i, i+1))
			earlierSuffice := isEnough(sizes[:slices.Index(sizes, size)])
			if isNeedless || earlierSuffice || !isEnough(chosen) {
				t.Fatalf("%v of %v has %d", chosen, sizes, size)
			}
		}
	}
}
