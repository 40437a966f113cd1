package main

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const tables = `   case     library  ops/s  ratio  CPU us/op
  a<b>c    eventsrc    100   0.50       4.00
  a<b>c    hallgren    200   1.00       1.00

server: canned

    case   contender  ops/s  x peer  span  CPU us/op  p50 us
  append  eventstore   9000  123.40             2.00
  append   gesclient   1000    1.00            50.00
  append       third  FAILS

     aim                  wanted
  append  allocations  at most 1
`

func TestTheFiguresComeFromTheirColumns(t *testing.T) {
	for _, text := range []string{tables, "\ufeff" + strings.ReplaceAll(tables, "\n", "\r\n")} {
		ratios, err := readRatios(strings.NewReader(text))
		require.NoError(t, err)
		require.Equal(t, []ratio{{"a<b>c", "hallgren", 0.5, 0.25}, {"append", "gesclient", 123.4, 25}}, ratios)
	}
}

func TestBarsBeginAtOne(t *testing.T) {
	svg := draw([]ratio{{name: "a<b>c", peer: "other", rate: 100, cpu: 0.1}})
	require.Contains(t, svg, `<rect x="400" y="88" width="320" `, "two of the three powers of ten, to the right")
	require.Contains(t, svg, `<rect x="240" y="100" width="160" `, "one to the left")
	require.Contains(t, svg, ">a&lt;b&gt;c<")
}

func TestInputWithoutFigures(t *testing.T) {
	for text, want := range map[string]string{
		"":                         "has no table",
		"\xff\xfec\x00a\x00":       "UTF-16",
		strings.Repeat("x", 1<<17): "64 KiB",
		strings.Replace(tables, "0.50", " NaN", 1):                            `line 3: the case a<b>c has "NaN"`,
		strings.Replace(tables, " 1000    1.00            50.00", "FAILS", 1): `the case append has ""`,
	} {
		_, err := readRatios(strings.NewReader(text))
		require.ErrorContains(t, err, want)
	}
}

func TestTheChartOfTheManualShowsTheResults(t *testing.T) {
	results, err := os.ReadFile("../results.txt")
	require.NoError(t, err)
	var svg strings.Builder
	require.NoError(t, run(strings.NewReader(string(results)), &svg))
	stored, err := os.ReadFile("../performance.svg")
	require.NoError(t, err)
	require.Equal(t, svg.String(), string(stored), "draw the chart again, as bench/README.md says")
}
