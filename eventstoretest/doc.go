// Package eventstoretest starts a server for a test, and causes failures between the server and its clients.
//
//	func TestOpening(t *testing.T) {
//		srv := eventstoretest.Run(t)
//		client := srv.Client(t)
//		...
//		srv.Cut() // the client connects again
//	}
//
// By default this is the embedded server of package server. It runs in the process of the test, and ends with the
// test. If the environment variable GOEVENTSTORE_TEST_TCP has the target of a real server, the test uses that one
// instead. With a kurrentdb:// target the clients use gRPC.
//
// Two variables change every embedded server, whatever its options are. With GOEVENTSTORE_TEST_DISK=1 it stores its
// events in a temporary folder instead of in memory. With GOEVENTSTORE_TEST_GRPC=26.1 or 23.10 the methods URL and Client
// use gRPC, and a server without a dialect gets that one.
//
// # Faults
//
// The clients connect to the server through a proxy that knows the frames of the protocol. Server.Cut breaks all
// connections. Server.Pause stops the traffic without closing connections. Server.Refuse refuses new connections
// until Server.Accept. Server.SlowReads limits the bytes per second.
//
// Server.Intercept calls a function for each frame. The function can lose, delay, repeat or replace the frame, reply to
// it, or cut the connection before or after it:
//
//	// The server stores the events, but the client gets no reply.
//	srv.Intercept(func(f *eventstoretest.Frame) eventstoretest.Fault {
//		if f.Command == messages.WriteEventsCompleted {
//			return eventstoretest.Cut
//		}
//		return eventstoretest.Pass
//	})
//
// The faults NotReady, TooBusy and NotAuthenticated are replies of a server that is starting, is overloaded, or
// refuses the credentials.
//
// The proxy does not change the bytes of frames. It passes a frame to the functions only when it has received the
// whole frame. The functions do not see a frame that the proxy has begun to forward before Intercept was called. They
// also do not see bytes that are not a valid frame, or anything after such bytes on the same connection. When one
// side closes its connection or resets it, the proxy does the same on the other side, after it has forwarded
// everything that was sent before. Server.DirectURL connects without the proxy.
//
// When a test fails, its log contains the last 16 frames and events of the proxy. Heartbeats are left out, unless a
// fault has hit them.
//
// # Reproducible events
//
// Clock and IDs set the times and the ids that the embedded server writes, so that a test can compare whole events.
//
// # TLS
//
// With the option TLS, the clients connect with TLS. Server.URL and Server.Client trust the certificate of the test.
// All faults work as without TLS.
//
//	srv := eventstoretest.Run(t, eventstoretest.TLS())
//	client := srv.Client(t)
//
// # Clusters
//
// Cluster starts an embedded cluster in the process of the test. Its nodes elect a leader, exchange gossip and
// forward writes. A test can kill, pause and disconnect them:
//
//	s := eventstoretest.Cluster(t, 3, eventstoretest.InMemory())
//	client := s.Client(t)
//	s.Kill(s.Leader()) // the client connects to the next leader
//
// # gRPC and official clients
//
// With the option Dev, the server behaves like the newest KurrentDB, and its clients use gRPC:
//
//	client := eventstoretest.Run(t, eventstoretest.Dev()).Client(t)
//
// Server.GRPCURL and ClusterServer.GRPCURL return a target for gRPC, which is also a connection string for the official
// clients. These send no login without TLS, so use the option TLS or NoAuth:
//
//	srv := eventstoretest.Run(t, eventstoretest.NoAuth())
//	config, err := kurrentdb.ParseConnectionString(srv.GRPCURL())
//
// All faults work but those of Server.Intercept. See docs/how-to/official-clients.md.
//
// # Virtual time
//
// With the option InMemory, everything also works in a bubble of testing/synctest. Hours of heartbeats and timeouts
// then take milliseconds:
//
//	synctest.Test(t, func(t *testing.T) {
//		srv := eventstoretest.Run(t, eventstoretest.InMemory())
//		client := srv.Client(t)
//		srv.Pause()
//		...
//	})
package eventstoretest
