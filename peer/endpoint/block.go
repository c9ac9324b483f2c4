package endpoint

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
)

// The last line of the block in a hosts.toml, and its possible first lines. The first line says what the file was like
// without the block. blockJoined means that the file did not end with a newline.
//
// Do not change these lines. Uninstall finds the block by them, even if another version has written it.
const (
	blockEnd    = "# shoal: end\n"
	blockBegin  = "# shoal: this block is written anew when shoal peer starts, and taken out by shoal peer uninstall\n"
	blockJoined = "\n# shoal: as above; the line before it had no end\n"
	blockAlone  = "# shoal: this file was not there before; shoal peer uninstall removes it\n"
)

// commentPrefix begins all comments of a block.
const commentPrefix = "# shoal: "

// folderExisted is a line in a block with blockAlone. It means that only the file was created, and not its folder.
const folderExisted = "# shoal: the folder was there before\n"

// hostTables returns the tables for the addresses of the endpoint, which end the block.
//
// containerd asks a token service with the settings of the host that has named it (containerd,
// core/remotes/docker/config/hosts.go). So the tables also have the authorities of the registry.
func hostTables(addresses []string, id *Identity, authorities []string) string {
	ca := strconv.Quote(id.CA)
	if len(authorities) > 0 {
		for _, file := range authorities {
			ca += ", " + strconv.Quote(file)
		}
		ca = "[" + ca + "]"
	}
	var tables strings.Builder
	for _, address := range addresses {
		fmt.Fprintf(&tables, "[host.%q]\n  capabilities = [\"pull\", \"resolve\"]\n  ca = %s\n  client = [[%q, %q]]\n", address, ca, id.Cert, id.Key)
		if len(addresses) > 1 { // the node may lose its address while no peer runs, and the default is 30 seconds
			tables.WriteString("  dial_timeout = \"1s\"\n")
		}
	}
	return tables.String()
}

// removeBlock returns `text` without the block. `alone` means that the file was created for the block. The text stays as
// it is if somebody has put other settings into the block.
func removeBlock(text string) (rest string, alone bool, err error) {
	for _, begin := range []string{blockAlone, blockJoined, blockBegin} {
		before, after, ok := strings.Cut(text, begin)
		beginsLine := before == "" || strings.HasSuffix(before, "\n") || begin == blockJoined
		if !ok || !beginsLine {
			continue
		}
		inside, behind, ok := strings.Cut(after, blockEnd)
		if !ok {
			return text, false, fmt.Errorf("the block of Shoal has lost its last line (%s): remove the block with an editor", strings.TrimSpace(blockEnd))
		}
		if hasOtherSettings(inside) {
			break
		}
		if begin == blockJoined && behind != "" { // what was added later needs a line of its own
			before += "\n"
		}
		return before + behind, begin == blockAlone, nil
	}
	return text, false, nil
}

// hasOtherSettings reports whether the inside of a block has more than Shoal's hosts and the lines for certificates.
func hasOtherSettings(inside string) bool {
	settings, _ := parseTOML(inside) // a block that is not valid has no settings
	hosts := table(settings, "host")
	for _, key := range []string{"host", "ca", "client"} {
		delete(settings, key)
	}
	for address := range hosts {
		isOwn := strings.Contains(fmt.Sprint(table(hosts, address)["client"]), "/"+identityFolder+"/")
		if !isOwn && len(hosts) > 1 {
			return true
		}
	}
	return len(settings) > 0
}

// firstTable matches the line that begins the first table. A top-level key after a table would belong to that table.
var firstTable = regexp.MustCompile(`(?m)^[ \t]*\[`)

// addBlock returns text with the block before its first table. The block has the top-level lines in `carried`, and then
// the `tables` for the addresses. It returns an error if the parsed result has any other difference to `text`.
func addBlock(text, carried, tables string, addresses []string, alone bool) (string, error) {
	before, err := parseTOML(carried + text)
	if err != nil {
		return "", err
	}
	for _, address := range addresses {
		if table(before, "host")[address] != nil {
			return "", fmt.Errorf("it has a host %s that Shoal did not write", address)
		}
	}
	begin, at := blockBegin, len(text)
	if found := firstTable.FindStringIndex(text); found != nil {
		at = found[0]
	} else if text != "" && !strings.HasSuffix(text, "\n") {
		begin = blockJoined
	}
	if alone && text == "" {
		begin = blockAlone
	}
	now := text[:at] + begin + carried + tables + blockEnd + text[at:]
	after, err := parseTOML(now)
	if err != nil {
		return "", fmt.Errorf("the block of Shoal does not fit in: %w", err)
	}
	hosts, _ := after["host"].(map[string]any)
	for _, address := range addresses {
		if hosts[address] == nil {
			return "", errors.New("the block of Shoal does not fit in")
		}
		delete(hosts, address)
	}
	if len(hosts) == 0 && before["host"] == nil {
		delete(after, "host")
	}
	if !reflect.DeepEqual(before, after) {
		return "", errors.New("the block of Shoal would change what the rest means")
	}
	return now, nil
}

func parseTOML(text string) (map[string]any, error) {
	out := map[string]any{}
	if err := toml.Unmarshal([]byte(text), &out); err != nil {
		if at, ok := errors.AsType[*toml.DecodeError](err); ok {
			row, column := at.Position()
			return nil, fmt.Errorf("it is not valid TOML (line %d, column %d): %w", row, column, err)
		}
		return nil, fmt.Errorf("it is not valid TOML: %w", err)
	}
	return out, nil
}
