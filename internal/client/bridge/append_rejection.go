package bridge

// appendFailure describes an append that got no definite answer, for example because the connection broke or the node
// was not ready. It holds the facts from which we decide whether the events may have been stored anyway.
type appendFailure struct {
	err  error
	seen failureStage

	// isDirect means that we seem to talk straight to a cluster member, with no proxy. Only then can "not leader" or
	// "not ready" prove that nothing was stored. A proxy may have sent the append before, perhaps to another node.
	isDirect   bool
	isOnlyOpen bool // is true if the append that we sent last is the only one still waiting for a reply
	isInChain  bool
}

// failureStage says at which stage of a BatchAppend call a failure was reported.
type failureStage uint8

const (
	beforeCall failureStage = iota // our check of the node failed, so the append was never sent
	atOpening                      // the gRPC call failed while it was being opened
	inReply                        // the node reported the failure in its reply to this particular append
	atEnd                          // the error ended the whole gRPC call, and names no particular append
)

// provesAbsence reports whether the failure proves that this attempt stored nothing. The client may then resend the
// append without checking the stream first, so a false positive stores it twice. docs/maintainers/grpc.md gives the
// reason for each condition, in "When a rejection proves that an append is absent".
func (f appendFailure) provesAbsence() bool {
	kind, _ := kindOf(f.err)
	switch f.seen {
	case beforeCall:
		return true
	case inReply:
		isRejection := kind == notReady || kind == busy
		return isRejection && f.isDirect && !f.isInChain
	case atOpening:
		if kind == unauthenticated || kind == denied || isUntouched(f.err) {
			return true
		}
	case atEnd:
	}

	isRedirect := kind == notLeader && f.isDirect
	rejectsOne := kind == tooLarge || isRedirect
	return rejectsOne && f.isOnlyOpen
}

// talksToOneNode reports whether we seem to talk directly to one node, with no proxy to reroute or repeat calls.
func (b *Bridge) talksToOneNode() bool { return b.cfg.IsMember && !b.hasProxy.Load() }

// recordWebServer records that we are behind a proxy if a reply's Server header reveals one. Real nodes send "Kestrel",
// while Envoy and nginx send their own name. The embedded server and some proxies send none, which proves nothing.
func (b *Bridge) recordWebServer(name string) {
	if name != "" && name != "Kestrel" {
		b.hasProxy.Store(true)
	}
}
