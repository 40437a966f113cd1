// Package browser tests the web page of internal/cli/page in a browser. It has only tests.
//
// They need the programs chromium, node and npm. Without them they are skipped, or fail in CI. page.js has the steps. It
// controls Chromium with the npm package playwright-core, which downloads no browser.
//
// To save a picture of each step, such as docs/reference/web-ui.png:
//
//	go test ./tests/external/browser -shots FOLDER
package browser
