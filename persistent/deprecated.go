package persistent

// Older names of the constants.
const (
	// Park is ActionPark.
	//
	// Deprecated: use ActionPark.
	Park = ActionPark
	// Retry is ActionRetry.
	//
	// Deprecated: use ActionRetry.
	Retry = ActionRetry
	// Skip is ActionSkip.
	//
	// Deprecated: use ActionSkip.
	Skip = ActionSkip
	// Stop is ActionStop.
	//
	// Deprecated: use ActionSkip, which does the same.
	Stop = ActionStop
)

// Older names of the constants.
const (
	// Joined is NoticeJoined.
	//
	// Deprecated: use NoticeJoined.
	Joined = NoticeJoined
	// Lost is NoticeLost.
	//
	// Deprecated: use NoticeLost.
	Lost = NoticeLost
	// Rejoined is NoticeRejoined.
	//
	// Deprecated: use NoticeRejoined.
	Rejoined = NoticeRejoined
	// NotJoined is NoticeNotJoined.
	//
	// Deprecated: use NoticeNotJoined.
	NotJoined = NoticeNotJoined
	// WindowFull is NoticeWindowFull.
	//
	// Deprecated: use NoticeWindowFull.
	WindowFull = NoticeWindowFull
	// Failed is NoticeFailed.
	//
	// Deprecated: use NoticeFailed.
	Failed = NoticeFailed
)

// Older names of the constants.
const (
	// RoundRobin is StrategyRoundRobin.
	//
	// Deprecated: use StrategyRoundRobin.
	RoundRobin = StrategyRoundRobin
	// DispatchToSingle is StrategyDispatchToSingle.
	//
	// Deprecated: use StrategyDispatchToSingle.
	DispatchToSingle = StrategyDispatchToSingle
	// Pinned is StrategyPinned.
	//
	// Deprecated: use StrategyPinned.
	Pinned = StrategyPinned
	// PinnedByCorrelation is StrategyPinnedByCorrelation.
	//
	// Deprecated: use StrategyPinnedByCorrelation.
	PinnedByCorrelation = StrategyPinnedByCorrelation
)

// Group is a Subscription.
//
// Deprecated: use Subscription.
type Group = Subscription
