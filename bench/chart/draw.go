package main

import (
	"fmt"
	"html"
	"math"
	"strconv"
	"strings"
)

// Sizes in pixels.
const (
	width     = 760
	left      = 200 // the names of the cases end here
	margin    = 40  // room for the figure beside the longest bar
	top       = 60
	rowHeight = 28
	barHeight = 11
)

// The colors of the two bars of a case. People who are color-blind can tell them apart.
const (
	rateColor = "#0072b2"
	cpuColor  = "#e69f00"
)

// draw returns a chart with two bars for each case. The scale is logarithmic and the bars begin at 1, so that half the
// rate is as long as twice the rate.
func draw(ratios []ratio) string {
	low, high := 0.0, 1.0 // powers of ten
	for _, r := range ratios {
		low = min(low, math.Floor(math.Log10(min(r.rate, r.cpu))))
		high = max(high, math.Ceil(math.Log10(max(r.rate, r.cpu))))
	}
	x := func(v float64) float64 { return left + margin + (math.Log10(v)-low)/(high-low)*(width-left-2*margin) }

	var body strings.Builder
	text := func(x, y float64, attributes, s string) {
		fmt.Fprintf(&body, `<text x="%.0f" y="%.0f"%s>%s</text>`+"\n", x, y, attributes, html.EscapeString(s))
	}
	bar := func(from, to, y float64, color string) {
		fmt.Fprintf(&body, `<rect x="%.0f" y="%.0f" width="%.0f" height="%d" fill="%s"/>`+"\n", min(from, to), y, math.Abs(to-from), barHeight, color)
	}
	const bold, alignRight = ` font-weight="bold"`, ` text-anchor="end"`
	bar(10, 30, 10, rateColor)
	text(36, 20, "", "our rate, divided by that of the peer")
	bar(300, 320, 10, cpuColor)
	text(326, 20, "", "CPU time of the peer, divided by ours")

	y, peer := float64(top), ""
	for _, r := range ratios {
		if r.peer != peer {
			peer = r.peer
			text(10, y+18, bold, "peer: "+peer)
			y += rowHeight
		}
		text(left, y+15, alignRight, r.name)
		for i, v := range []float64{r.rate, r.cpu} {
			y := y + float64(i*(barHeight+1))
			bar(x(1), x(v), y, []string{rateColor, cpuColor}[i])
			if v < 1 {
				text(x(v)-4, y+10, alignRight, twoDigits(v))
			} else {
				text(x(v)+4, y+10, "", twoDigits(v))
			}
		}
		y += rowHeight
	}

	var grid strings.Builder
	for power := low; power <= high; power++ {
		v := math.Pow(10, power)
		fmt.Fprintf(&grid, `<path d="M%.0f %dV%.0f" stroke="#ccc"/>`+"\n", x(v), top-4, y)
		text(x(v), top-10, ` text-anchor="middle"`, twoDigits(v)+" ×")
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%.0f" font-family="sans-serif" font-size="12">
<title>Ratios of this library to its peers. Above 1, this library is better.</title>
<rect width="100%%" height="100%%" fill="white"/>
%s%s</svg>
`, width, y+10, &grid, &body)
}

// twoDigits rounds to two significant digits, because the results of two runs differ by more.
func twoDigits(v float64) string {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(v, 'g', 2, 64), 64)
	return strconv.FormatFloat(rounded, 'f', -1, 64)
}
