package typed

// Raw is an event of any type, with its data exactly as stored.
type Raw struct {
	Type string // the event type
	JSON bool   // whether Data is JSON
	Data []byte
}

// NewRawRegistry returns a registry that accepts events of every type without decoding them. It is meant for programs
// that only forward events.
func NewRawRegistry() *Registry[Raw] { return &Registry[Raw]{isRaw: true} }
