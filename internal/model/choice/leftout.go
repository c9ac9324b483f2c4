package choice

import (
	"fmt"
	"slices"
	"strings"

	"github.com/docker/go-units"

	"github.com/shoal-project/shoal/internal/model"
)

// DescribeLeftOut says what the options have left out, and how to get it, in the words of the
// annotation shoal.dev/use. It is "" if they have left out nothing. The text has less than
// maxNames + 400 bytes.
func (o *Outcome) DescribeLeftOut(maxNames int) string {
	v := o.last.Load()
	if v == nil || len(v.leftOut) == 0 {
		return ""
	}
	var files []model.File
	var copies, quantized []string
	for _, f := range v.matched {
		if _, found := slices.BinarySearch(v.leftOut, f.Path); !found {
			continue
		}
		if files = append(files, f); isGGUF(f.Path) {
			quantized = append(quantized, f.Path)
		} else {
			copies = append(copies, f.Path)
		}
	}
	var options, forAll []string
	if len(copies) > 0 {
		options, forAll = append(options, "weights=one"), append(forAll, "write weights=all")
	}
	if len(quantized) > 0 {
		options = append(options, fmt.Sprintf("quantization=%.64s", asPattern(v.globs.Quantization)))
		forAll = append(forAll, "remove the quantization")
	}
	include := "include=FILE"
	if len(v.globs.Include) == 0 {
		include = "include=*,FILE"
	}
	names := namesWithin(slices.Concat(seriesOf(copies), seriesOf(quantized)), maxNames)
	return fmt.Sprintf("%s left out %s of other copies: %s. To get one of them, add %s. To get all, %s",
		strings.Join(options, " and "), sizeText(files), names, include, strings.Join(forAll, " and "))
}

func sizeText(files []model.File) string { return units.BytesSize(float64(bytesOf(files))) }
