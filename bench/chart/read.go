package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// ratio compares the library with its peer in one case. The library is better if a figure is above 1.
type ratio struct {
	name, peer string
	rate       float64 // rate of the library, divided by that of the peer
	cpu        float64 // CPU time of the peer, divided by that of the library
}

// title matches the title of a column. Two or more spaces separate the titles.
var title = regexp.MustCompile(`\S+( \S+)*`)

// readRatios reads tables whose first column is "case", and ignores all other text. The first row of a case is the
// library, and the second is its peer.
func readRatios(in io.Reader) (ratios []ratio, err error) {
	var header string
	var rows []row // of the current case
	lines := bufio.NewScanner(in)
	for n := 1; lines.Scan(); n++ {
		line := strings.TrimPrefix(lines.Text(), "\ufeff")
		fields := strings.Fields(line)
		switch {
		case strings.ContainsRune(line, 0):
			return nil, errors.New("the input has zero bytes, as UTF-16 does; save it as UTF-8")
		case len(fields) > 1 && fields[0] == "case":
			header, rows = line, nil
		case len(fields) == 0:
			header = ""
		case header != "":
			if len(rows) > 0 && rows[0].cell("case") != fields[0] {
				rows = nil
			}
			if rows = append(rows, row{header, line}); len(rows) == 2 {
				r, err := compare(rows[0], rows[1])
				if err != nil {
					return nil, fmt.Errorf("line %d: %w", n, err)
				}
				ratios = append(ratios, r)
			}
		}
	}
	if err := lines.Err(); err != nil {
		return nil, fmt.Errorf("cannot read the input, whose lines may have 64 KiB: %w", err)
	}
	if len(ratios) == 0 {
		return nil, errors.New("the input has no table with a peer; give the output of bench or of aggregates on the standard input")
	}
	return ratios, nil
}

func compare(library, peer row) (ratio, error) {
	r := ratio{name: library.cell("case"), peer: peer.cell("contender", "library")}
	var figures [3]float64
	for i, text := range []string{library.cell("x peer", "ratio"), library.cell("CPU us/op"), peer.cell("CPU us/op")} {
		v, err := strconv.ParseFloat(text, 64)
		if err != nil || !(v > 0) || math.IsInf(v, 0) {
			return r, fmt.Errorf("the case %s has %q in place of a figure above 0; run the benchmark again", r.name, text)
		}
		figures[i] = v
	}
	r.rate, r.cpu = figures[0], figures[2]/figures[1]
	return r, nil
}

// row is a line of a table, with the line of its titles.
type row struct{ header, line string }

// cell returns the text in the column that has one of the titles. Columns are aligned right, and cells can be empty.
func (r row) cell(titles ...string) string {
	start := 0
	for _, at := range title.FindAllStringIndex(r.header, -1) {
		if slices.Contains(titles, r.header[at[0]:at[1]]) && at[1] <= len(r.line) {
			return strings.TrimSpace(r.line[start:at[1]])
		}
		start = at[1]
	}
	return ""
}
