//go:build linux

package demo

// resultWithAliases adds the keys of release 0.0.1.
type resultWithAliases struct {
	result
	OriginCopies float64           `json:"origin_copies"` // now registry_copies
	ResidentMin  float64           `json:"resident_min"`  // now in_memory_min
	V2           secondWithAliases `json:"v2"`
}

type secondWithAliases struct {
	secondVersion
	OriginCopies float64 `json:"origin_copies"`
}

func withAliases(r result) resultWithAliases {
	return resultWithAliases{r, r.RegistryCopies, r.InMemoryMin, secondWithAliases{r.V2, r.V2.RegistryCopies}}
}
