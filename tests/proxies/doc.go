// Package proxies runs a whole application behind a proxy: ordered appends of 100 KB, a hot aggregate, listeners and
// workers. The application stays busy, and then idle, long enough to hit each timeout, and the proxy is reloaded
// halfway through.
//
// TestBehindAProxy uses a proxy in memory and virtual time. TestBehindRealProxies uses nginx and HAProxy, both with
// their default limits and with the configurations of docs/how-to/proxy.md. It takes three minutes:
//
//	.ci/run full proxies
package proxies
