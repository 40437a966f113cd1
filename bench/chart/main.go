// Command chart draws the ratios of this library to its peers. It reads the tables that the commands bench and
// aggregates print, and writes SVG:
//
//	go run -C bench ./chart <bench/results.txt >bench/performance.svg
package main

import (
	"fmt"
	"io"
	"os"
)

func main() {
	if err := run(os.Stdin, os.Stdout); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "chart:", err)
		os.Exit(1)
	}
}

func run(in io.Reader, out io.Writer) error {
	ratios, err := readRatios(in)
	if err != nil {
		return err
	}
	_, err = io.WriteString(out, draw(ratios))
	return err
}
