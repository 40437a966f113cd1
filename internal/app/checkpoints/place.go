package checkpoints

// Place identifies where a store keeps its checkpoints. A store embeds it if two of its values can use the same data.
type Place struct{ key any }

// At returns the location that key identifies. The key must be comparable.
func At(key any) Place { return Place{key} }

func (p Place) where() any { return p.key }

// PlaceOf returns the key of the location that a store embeds, or the store itself if it embeds none.
func PlaceOf(store any) any {
	placed, ok := store.(interface{ where() any })
	if !ok {
		return store
	}
	return placed.where()
}
