package conformance_test

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/goeventstore/eventstore/internal/testkit/overgrpc"
	"github.com/goeventstore/eventstore/internal/testkit/testenv"
)

func TestMain(m *testing.M) {
	// The parallel tests mostly wait, so more of them can run than there are processors. The flag -parallel overrides this.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	var err error
	if suiteDialect, err = chooseDialect(cmp.Or(testenv.Dialect.Get(), testenv.GRPC.Get()), realHTTP.Get()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	switch {
	case testenv.TCP.Get() == "":
	case testenv.Dialect.Get() == "" && realHTTP.Get() == "":
		fmt.Fprintf(os.Stderr, "The tests expect the dialect %s, because a server does not report its version over TCP. Set %s or %s.\n",
			suiteDialect, realHTTP, testenv.Dialect)
	default:
		fmt.Fprintf(os.Stderr, "The tests expect the dialect %s.\n", suiteDialect)
	}
	if testenv.Dialect.Get() == "" && realHTTP.Get() != "" {
		info, _ := serverInfo(realHTTP.Get()) // chooseDialect has reported an error
		suiteVersion = versionNumbers(info.Version)
	}
	var report *report
	if writeCompat.Get() != "" {
		flag.Parse()
		// LeaveOut has not added to -skip yet.
		if report, err = newReport(flag.Lookup("test.run").Value.String(), flag.Lookup("test.skip").Value.String()); err == nil {
			report.run.Commit, err = testedCommit("../..")
		}
		if err != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", writeCompat, err)
			os.Exit(1)
		}
	}
	overgrpc.LeaveOut("tests/conformance")
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		if report != nil {
			if err := report.write(compatFolder, results.of, results.unexplained, code); err != nil {
				fmt.Fprintf(os.Stderr, "%s: %v\n", writeCompat, err)
				code = max(code, 1)
			}
		}
		os.Exit(code)
	}))
}
