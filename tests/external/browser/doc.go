// Package browser tests the web UI of internal/cli/page in a browser. It contains only tests.
//
// They require chromium, node and npm, and without them are skipped locally and fail in CI. The steps are in page.js and
// listeners.js. They drive Chromium with the playwright-core npm package, so that no browser is downloaded.
//
// To save a screenshot of each step, such as docs/reference/web-ui.png:
//
//	go test ./tests/external/browser -shots DIR
package browser
