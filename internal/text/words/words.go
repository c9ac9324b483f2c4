// Package words puts numbers, lists and tables into words for people. Commands and components call
// it for what they print and report.
package words

import (
	"cmp"
	"fmt"
	"strings"
	"text/tabwriter"
	"unicode"

	"github.com/docker/go-units"
)

// Table returns rows with their cells aligned in columns. An empty cell is shown as a dash, except in the last column.
//
//	NODE    DISK    MESSAGE
//	node-1  100GiB
//	node-2  -       the disk is full
func Table(rows [][]string) string {
	var b strings.Builder
	t := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = OneLine(cell)
			if i < len(row)-1 {
				cells[i] = cmp.Or(cells[i], "-")
			}
		}
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}
	_ = t.Flush() // a Builder never fails
	lines := strings.Split(b.String(), "\n")
	for i := range lines {
		lines[i] = strings.TrimRight(lines[i], " ")
	}
	return strings.Join(lines, "\n")
}

// OneLine replaces line breaks, tabs and control characters in s by single spaces. Messages come from registries and
// nodes, and could otherwise move the cursor of the terminal.
func OneLine(s string) string {
	return strings.Join(strings.FieldsFunc(s, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }), " ")
}

// Bytes returns a number of bytes such as 4.5GiB.
func Bytes(n int64) string { return units.BytesSize(float64(n)) }

// Digest returns the first 12 digits of a digest, which are enough to compare two of them.
func Digest(d string) string {
	_, hex, _ := strings.Cut(d, ":")
	return hex[:min(len(hex), 12)]
}

// Count returns a text such as "1 registry" or "2 registries".
func Count(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}

// NodesHave returns a text such as "1 of 4 nodes has" or "2 of 4 nodes have".
func NodesHave(n, of int) string {
	verb := "have"
	if n == 1 || of == 1 {
		verb = "has"
	}
	return fmt.Sprintf("%d of %s %s", n, Count(of, "node", "nodes"), verb)
}

// few is how many items of a list a message names.
const few = 3

// Names returns a text such as "a, b, c and 7 more".
func Names(names []string) string {
	if len(names) <= few {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:few], ", "), len(names)-few)
}

// FirstOf joins the first three items. With the separator "; ", it returns "a; b; c; and 7 more".
func FirstOf(all []string, separator string) string { return FirstN(few, all, separator) }

// FirstN is FirstOf for another number of items.
func FirstN(n int, all []string, separator string) string {
	if len(all) <= n {
		return strings.Join(all, separator)
	}
	return fmt.Sprintf("%s%sand %d more", strings.Join(all[:n], separator), separator, len(all)-n)
}
