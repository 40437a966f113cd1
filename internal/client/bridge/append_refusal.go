package bridge

// appendFailure is what the bridge knows when an append has failed without a result of the node's writer.
type appendFailure struct {
	err  error
	seen failurePlace

	isDirect   bool // see Bridge.talksToOneNode
	isOnlyOpen bool // it is the last append of its call, and all earlier ones have their replies
	isInChain  bool
}

// failurePlace says which message has reported a failure.
type failurePlace uint8

const (
	beforeCall failurePlace = iota // the reply to checkNode
	atOpening                      // the headers of the call, which has ended without any reply
	inReply                        // the reply to this append
	atEnd                          // the status of the call
)

// provesAbsence reports whether this attempt is certainly not stored, so that the client may resend the append without looking for
// it. A wrong true stores an append twice. docs/maintainers/grpc.md gives the reason for each condition, in "When a refusal proves
// that an append is absent".
func (f appendFailure) provesAbsence() bool {
	kind, _ := kindOf(f.err)
	switch f.seen {
	case beforeCall:
		return true
	case inReply:
		isRefusal := kind == notReady || kind == busy
		return isRefusal && f.isDirect && !f.isInChain
	case atOpening:
		if kind == unauthenticated || kind == denied || isUntouched(f.err) {
			return true
		}
	case atEnd:
	}
	isRedirect := kind == notLeader && f.isDirect
	refusesOne := kind == tooLarge || isRedirect
	return refusesOne && f.isOnlyOpen
}

// talksToOneNode reports whether, as far as the bridge can tell, each call reaches one node and reaches it once.
func (b *Bridge) talksToOneNode() bool { return b.cfg.IsMember && !b.hasProxy.Load() }

// noteWebServer is called with the header Server of each reply. Envoy and nginx put their own name there. The embedded server and
// some proxies send none.
func (b *Bridge) noteWebServer(name string) {
	if name != "" && name != "Kestrel" {
		b.hasProxy.Store(true)
	}
}
