package conformance_test

import (
	"flag"
	"fmt"
	"os"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	// The parallel tests mostly wait, so more of them can run than there are processors. The flag -parallel overrides this.
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	info, wanted, err := readServerInfo()
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", writeCompat, err)
		os.Exit(1)
	}
	goleak.VerifyTestMain(m, goleak.Cleanup(func(code int) {
		if wanted {
			if err := writeResults(&info, code); err != nil {
				fmt.Fprintf(os.Stderr, "%s: %v\n", writeCompat, err)
				code = max(code, 1)
			}
		}
		os.Exit(code)
	}))
}
