package settings

import "context"

// Model is what a pgxstore.Model adds to the listener of one of its builds. Settings.Name is the name of that build.
type Model struct {
	// Name is the same for all builds of the model.
	Name string
	// Lineage is the same for all builds of the model in one catalog, and differs for a model of that name in another.
	Lineage string
	// Upkeep runs beside the listener until ctx is done. An error ends Run.
	Upkeep func(ctx context.Context) error
	// Complete is called after the listener has caught up, and returns nil once the build is known to lack no event.
	Complete func(ctx context.Context) error
}

// ModelOf returns the Model of a build's store, and nil for any other store.
func ModelOf(store Store) *Model {
	if build, isBuild := store.(interface{ Model() *Model }); isBuild {
		return build.Model()
	}
	return nil
}
