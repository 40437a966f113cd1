// Package browser tests the web UI of cmd/eventstore/internal/page in a browser. It contains only tests.
//
// They require chromium, node and npm, and without them are skipped locally and fail in CI. The steps are in page.js and
// listeners.js. They drive Chromium with the playwright-core npm package, so that no browser is downloaded.
//
// To save a screenshot of each step, such as docs/programs/web-ui.png:
//
//	GOEVENTSTORE_TEST_FULL=1 go test ./cmd/eventstore/internal/page/browser -shots DIR
package browser
