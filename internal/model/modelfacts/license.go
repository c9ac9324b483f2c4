package modelfacts

import (
	"bytes"
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/shoal-project/shoal/internal/model/weights"
)

// maxLicenses and maxLicenseName limit what a model card can add to a manifest.
const maxLicenses, maxLicenseName = 8, 100

// maxKey is the longest key of a model card that is parsed, in bytes with its value. That also limits its nesting.
const maxKey = 4 << 10

// licenses returns SPDX expressions from the first place that names a licence: the model card, the header of a GGUF
// file, or the text of a licence.
func licenses(card []byte, gguf weights.Contents, text []byte) []string {
	names, otherName := cardLicenses(card)
	if len(names) == 0 {
		names, otherName = []string{cmp.Or(gguf.License, licenseOfText(text))}, gguf.LicenseName
	}
	var found []string
	for _, name := range names {
		if strings.EqualFold(name, "other") {
			name = cmp.Or(otherName, licenseOfText(text), name)
		}
		if id := spdx(name); id != "" && !slices.Contains(found, id) && len(found) < maxLicenses {
			found = append(found, id)
		}
	}
	return found
}

var (
	frontMatter = regexp.MustCompile(`(?s)\A\s*---[ \t\r]*\n(.*?\n)---`)
	// licenseKeys matches the keys license and license_name with their values. The rest of a card is not parsed: it can
	// be large, and is not always valid YAML.
	licenseKeys = regexp.MustCompile(`(?m)^license(_name)?:.*\n([ \t-].*\n){0,20}`)
)

// cardLicenses returns the keys license and license_name of a model card, as Hugging Face and ModelScope define it.
func cardLicenses(card []byte) (names []string, otherName string) {
	found := frontMatter.FindSubmatch(card)
	if found == nil {
		return nil, ""
	}
	var keys struct {
		License json.RawMessage `json:"license"`
		Name    string          `json:"license_name"`
	}
	short := slices.DeleteFunc(licenseKeys.FindAll(found[1], 2), func(key []byte) bool { return len(key) > maxKey })
	text := bytes.Join(short, nil)
	// The parser would expand aliases, with which a few lines can stand for gigabytes.
	mayHaveAlias := bytes.Contains(text, []byte("&")) && bytes.Contains(text, []byte("*"))
	if mayHaveAlias || yaml.Unmarshal(text, &keys) != nil {
		return nil, ""
	}
	var one string
	if json.Unmarshal(keys.License, &one) == nil && one != "" {
		return []string{one}, keys.Name
	}
	if json.Unmarshal(keys.License, &names) != nil {
		return nil, ""
	}
	return names, keys.Name
}

// licenseOfText recognizes the two most common licences of models by their titles.
func licenseOfText(text []byte) string {
	title := strings.ToLower(strings.Join(strings.Fields(string(text[:min(len(text), 500)])), " "))
	switch title = strings.TrimLeft(title, "# "); {
	case strings.HasPrefix(title, "apache license version 2.0"):
		return "Apache-2.0"
	case strings.HasPrefix(title, "mit license"):
		return "MIT"
	}
	return ""
}

// spdxIDs are the identifiers of the SPDX list that model cards use.
var spdxIDs = strings.Fields(`Apache-2.0 MIT BSD-2-Clause BSD-3-Clause BSD-3-Clause-Clear BSL-1.0 ISC MPL-2.0 EPL-2.0
	AFL-3.0 Artistic-2.0 Unlicense WTFPL Zlib GPL-2.0 GPL-3.0 AGPL-3.0 LGPL-2.1 LGPL-3.0 CC0-1.0 CC-BY-2.0 CC-BY-3.0
	CC-BY-4.0 CC-BY-SA-3.0 CC-BY-SA-4.0 CC-BY-NC-2.0 CC-BY-NC-3.0 CC-BY-NC-4.0 CC-BY-ND-4.0 CC-BY-NC-ND-4.0
	CC-BY-NC-SA-3.0 CC-BY-NC-SA-4.0 CDLA-Permissive-2.0 EUPL-1.2 OSL-3.0`)

var notInID = regexp.MustCompile(`[^A-Za-z0-9.]+`)

// spdx returns the SPDX expression for the name of a licence, or "". A licence that is not on the list, such as
// llama3.1, becomes LicenseRef-llama3.1.
func spdx(name string) string {
	id := strings.Trim(notInID.ReplaceAllString(name, "-"), "-")
	switch {
	case id == "" || len(id) > maxLicenseName || strings.EqualFold(id, "unknown"):
		return ""
	case strings.EqualFold(id, "Apache-License-2.0"): // as ModelScope writes it
		return "Apache-2.0"
	case strings.EqualFold(id, "MIT-License"):
		return "MIT"
	}
	if i := slices.IndexFunc(spdxIDs, func(known string) bool { return strings.EqualFold(known, id) }); i >= 0 {
		return spdxIDs[i]
	}
	return "LicenseRef-" + id
}
