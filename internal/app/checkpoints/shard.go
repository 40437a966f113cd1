package checkpoints

// Shard is embedded in the store of a listener that handles only a part of the events under its name, and whose lease
// its program manages. Such a listener never offers its lease to a standby, and never invalidates failure records.
type Shard struct{}

func (Shard) isShard() {}

// IsShard reports whether a store embeds Shard.
func IsShard(store any) bool {
	_, ok := store.(interface{ isShard() })
	return ok
}
