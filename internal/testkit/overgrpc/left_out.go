package overgrpc

import (
	_ "embed"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
)

//go:embed left_out.txt
var leftOutText string

// omission is a line of left_out.txt, with the reason above it.
type omission struct {
	pkg, reason string
	tests       []string // as the flag -skip takes them
}

func omissions() (all []omission) {
	var reason string
	for line := range strings.Lines(leftOutText) {
		switch fields := strings.Fields(line); {
		case len(fields) == 0 || fields[0] == "#":
		case line[0] != '\t':
			reason = strings.TrimSpace(line)
		default:
			all = append(all, omission{pkg: fields[0], reason: reason, tests: fields[1:]})
		}
	}
	return all
}

// LeftOut returns the reason for each test that left_out.txt has for a package.
func LeftOut(pkg string) map[string]string {
	reasons := map[string]string{}
	for _, o := range omissions() {
		for _, test := range o.tests {
			if o.pkg == pkg {
				reasons[test] = o.reason
			}
		}
	}
	return reasons
}

// LeaveOut adds the tests that left_out.txt has for a package to the flag -skip, if clients use gRPC. With -v it prints
// them with their reasons. Call it in TestMain.
func LeaveOut(pkg string) {
	if !Embedded() && !Real() {
		return
	}
	flag.Parse()
	skip := flag.Lookup("test.skip").Value
	for _, o := range omissions() {
		if o.pkg != pkg {
			continue
		}
		for _, test := range o.tests {
			pattern := "^" + strings.ReplaceAll(test, "/", "$/^") + "$"
			_ = skip.Set(strings.TrimPrefix(skip.String()+"|"+pattern, "|")) // the flag takes any string
		}
		if testing.Verbose() {
			fmt.Fprintf(os.Stderr, "NOT TESTED over gRPC: %s: %s\n", strings.Join(o.tests, " "), o.reason)
		}
	}
}
