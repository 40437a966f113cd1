package bridge

// appendFailure describes an append that failed without a result from the node's storage writer. It has the facts
// needed to decide whether the append may have been stored.
type appendFailure struct {
	err  error
	seen failureStage

	isDirect   bool // each call reaches one node, once, as far as Bridge.talksToOneNode can tell
	isOnlyOpen bool // this is the last append of its call, and all earlier appends have their replies
	isInChain  bool
}

// failureStage says at which stage of a BatchAppend call a failure was reported.
type failureStage uint8

const (
	beforeCall failureStage = iota // in checkNode, before the append was sent
	atOpening                      // in the headers of the call, which failed without any reply
	inReply                        // in the reply to this append
	atEnd                          // in the final status of the call
)

// provesAbsence reports whether this attempt is certainly not stored, so that the client may resend the append without
// looking for it. A wrong true stores an append twice. docs/maintainers/grpc.md gives the reason for each condition, in
// "When a refusal proves that an append is absent".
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

// talksToOneNode reports whether, as far as the bridge can tell, each call reaches one node and reaches it once.
func (b *Bridge) talksToOneNode() bool { return b.cfg.IsMember && !b.hasProxy.Load() }

// recordWebServer records that there is a proxy if name, the Server header of a reply, is not the web server of real
// nodes. Envoy and nginx put their own name there. The embedded server and some proxies send no such header.
func (b *Bridge) recordWebServer(name string) {
	if name != "" && name != "Kestrel" {
		b.hasProxy.Store(true)
	}
}
