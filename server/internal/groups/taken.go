package groups

// Taken is a message that Group.Take returns to a client that polls over HTTP.
type Taken struct {
	Event
	Retries int
}
