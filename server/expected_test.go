package server

import "time"

// The limits, names and error messages of the server that the tests expect. They are copies, so that a test fails if one of them
// changes.
const (
	firstPosition          = 168
	forwardTimeout         = 4300 * time.Millisecond
	groupsStream           = "$persistentSubscriptionConfig"
	headerResolveLinks     = "ES-ResolveLinkTos"
	maxEventSize           = 16<<20 - 10_000
	maxGroups              = 1000
	maxPattern             = 4 << 10
	maxPost                = 16 << 20
	maxPostEvent           = 4 << 20
	maxReadCount           = 4096
	maxSmallBody           = 64 << 10
	mediaEvents            = "application/vnd.eventstore.events+json"
	mediaFeed              = "application/vnd.eventstore.atom+json"
	mediaJSON              = "application/json"
	mediaRaw               = "application/octet-stream"
	notificationsStream    = "$users-password-notifications"
	scavengesStream        = "$scavenges"
	textAccessDenied       = "Access denied."
	textBeforeTime         = "The added or subtracted value results in an un-representable DateTime.\nParameter name: t"
	textBeyondTheEnd       = "Requested position %d is greater than writer checkpoint %d when requesting to read previous record from TF."
	textInvalidPosition    = "Invalid position."
	textMaxCount           = "maxCount should be positive.\nParameter name: maxCount"
	textNegativeFrom       = "fromEventNumber should be non negative.\nParameter name: fromEventNumber"
	textNoRecordBegins     = "Log record at actual pos %d has non-positive length: 0.  in chunk #0-0 (chunk-000000.000000)."
	textNoRecordEnds       = "Log record that ends at actual pos %d has non-positive length: 0. In chunk #0-0 (chunk-000000.000000)."
	textNotStored          = "The write failed and nothing was changed. See the server's log messages for the cause."
	textReadTooBig         = "Read size too big, should be less than 4096 items"
	textScavengeInProgress = "Scavenge already in progress."
	textTooMany            = "There are too many groups."
	timeoutCheckInterval   = time.Second
	typeGroups             = "PersistentConfig1"
	typeUser               = "$User"
	firstFrameDeadline     = time.Minute
	maxConnections         = 1000
	spareConnections       = 50
	maxQuotaRequests       = 4096
	textTrusted            = "Trusted writes aren't accepted over the external TCP interface"
)
