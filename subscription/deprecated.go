package subscription

// Older names of the constants.
const (
	// CaughtUp is NoticeCaughtUp.
	//
	// Deprecated: use NoticeCaughtUp.
	CaughtUp = NoticeCaughtUp
	// FellBehind is NoticeFellBehind.
	//
	// Deprecated: use NoticeFellBehind.
	FellBehind = NoticeFellBehind
	// NoStream is NoticeNoStream.
	//
	// Deprecated: use NoticeNoStream.
	NoStream = NoticeNoStream
	// SoftDeleted is NoticeSoftDeleted.
	//
	// Deprecated: use NoticeSoftDeleted.
	SoftDeleted = NoticeSoftDeleted
	// Recreated is NoticeRecreated.
	//
	// Deprecated: use NoticeRecreated.
	Recreated = NoticeRecreated
	// Resubscribed is NoticeResubscribed.
	//
	// Deprecated: use NoticeResubscribed.
	Resubscribed = NoticeResubscribed
	// Beyond is NoticeBeyond.
	//
	// Deprecated: use NoticeBeyond.
	Beyond = NoticeBeyond
)

// ErrBeyond is ErrBeyondEnd.
//
// Deprecated: use ErrBeyondEnd.
var ErrBeyond = ErrBeyondEnd
