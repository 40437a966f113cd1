// Package eventstoretest starts a server for a test and injects faults between the server and its clients.
//
//	func TestOpening(t *testing.T) {
//		srv := eventstoretest.Run(t)
//		client := srv.Client(t)
//		...
//		srv.Cut() // the client reconnects
//	}
//
// [Run] starts the embedded server of package [server] in the test's process and stops it when the test ends. Pass
// [Dev] to emulate the newest KurrentDB over gRPC. Without options, the server emulates EventStore 4.1 over TCP. To run
// the same test against a real server, pass its connection string to [External].
//
// # Faults
//
// Clients connect through a proxy that understands the protocol's frames. [Server.Cut] resets all connections,
// [Server.Pause] stalls traffic without closing them, [Server.Refuse] refuses new connections until [Server.Accept],
// and [Server.SlowReads] limits the bandwidth.
//
// [Server.Intercept] calls your function for each frame. The [Fault] that it returns can drop, delay, duplicate,
// replace or answer the frame, or cut the connection before or after it:
//
//	// The server stores the events, but the client gets no reply.
//	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
//		if f.Command == messages.WriteEventsCompleted {
//			return eventstoretest.Cut
//		}
//		return eventstoretest.Pass
//	})
//
// [NotReady], [TooBusy] and [NotAuthenticated] answer like a server that is starting, is overloaded or rejects the
// credentials.
//
// The proxy forwards frames byte for byte, and calls your function only once it has received a complete frame. The
// function therefore does not see a frame that was partly forwarded before Intercept was called. Nor does it see bytes
// that are not a valid frame, or anything that follows them on the same connection. When one side closes or resets its
// connection, the proxy forwards what was already sent and then does the same to the other side. To bypass the proxy,
// use [Server.DirectURL].
//
// When a test fails that has used a fault or an interceptor, the proxy's last 16 frames and connection events are
// written to the test log. They also are with -v, and if the proxy could not reach its server. Heartbeats are omitted
// unless a fault affected them.
//
// # Reproducible events
//
// [Clock] and [IDs] fix the timestamps and IDs that the embedded server generates, so that a test can compare whole
// events.
//
// # TLS
//
// With the [TLS] option, clients connect over TLS. [Server.URL] and [Server.Client] trust the test's certificate, and
// all faults still work.
//
//	srv := eventstoretest.Run(t, eventstoretest.TLS())
//	client := srv.Client(t)
//
// # Clusters
//
// [Cluster] starts an embedded cluster in the test's process. Its nodes elect a leader, gossip and forward writes, and
// a test can kill, pause and partition them:
//
//	s := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
//	client := s.Client(t)
//	s.Kill(s.Leader()) // the client fails over to the next leader
//
// # gRPC and official clients
//
// With the [Dev] option, the server behaves like the newest KurrentDB and its clients use gRPC:
//
//	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
//
// [Server.GRPCURL] and [ClusterServer.GRPCURL] return a gRPC connection string that the official clients also accept.
// Because those clients send no credentials without TLS, use the [TLS] or [NoAuth] option:
//
//	srv := eventstoretest.Run(t, eventstoretest.NoAuth())
//	config, err := kurrentdb.ParseConnectionString(srv.GRPCURL())
//
// All faults except those of [Server.Intercept] work on these connections. See docs/programs/test-server.md.
//
// # Virtual time
//
// With the [InMemory] option, everything also works inside a [testing/synctest] bubble, where hours of heartbeats and
// timeouts take milliseconds:
//
//	synctest.Test(t, func(t *testing.T) {
//		srv := eventstoretest.Run(t, eventstoretest.InMemory())
//		client := srv.Client(t)
//		srv.Pause()
//		...
//	})
//
// # Environment variables
//
// GOEVENTSTORE_TEST_TCP names a real server for all tests that have no option of the embedded server, such as [Dev].
// With a kurrentdb:// connection string, the clients use gRPC.
//
// Two more variables apply to embedded servers, regardless of their options. GOEVENTSTORE_TEST_DISK=1 makes [Run], but
// not [Cluster], store events in a temporary directory instead of in memory. GOEVENTSTORE_TEST_GRPC=26.1, 26.0 or 23.10
// makes [Server.URL] and [Server.Client] use gRPC, and sets the dialect of servers that do not choose one, but without
// TLS and with anonymous access.
package eventstoretest
