package wire

import "encoding/json"

// currentProgress is a ModelProgress without its methods.
type currentProgress ModelProgress

// progressWithAliases adds the keys of release 0.0.1.
type progressWithAliases struct {
	currentProgress
	OriginBytes   *int64 `json:"originBytes"`   // now registryBytes
	ResidentBytes *int64 `json:"residentBytes"` // now inMemoryBytes
}

// MarshalJSON implements json.Marshaler. It writes the keys of all releases.
func (m ModelProgress) MarshalJSON() ([]byte, error) {
	return json.Marshal(progressWithAliases{currentProgress(m), &m.RegistryBytes, &m.InMemoryBytes})
}

// UnmarshalJSON implements json.Unmarshaler. It reads the keys of all releases.
func (m *ModelProgress) UnmarshalJSON(raw []byte) error {
	both := progressWithAliases{currentProgress: currentProgress(*m)}
	if err := json.Unmarshal(raw, &both); err != nil {
		return err
	}
	*m = ModelProgress(both.currentProgress)
	if m.RegistryBytes == 0 && both.OriginBytes != nil {
		m.RegistryBytes = *both.OriginBytes
	}
	if m.InMemoryBytes == 0 && both.ResidentBytes != nil {
		m.InMemoryBytes = *both.ResidentBytes
	}
	return nil
}
