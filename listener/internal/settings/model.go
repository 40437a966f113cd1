package settings

import "context"

// Model is what a pgxstore.Model adds to the listener of one of its builds. Settings.Name is the name of that build.
type Model struct {
	// Name is the same for all builds of the model.
	Name string
	// Upkeep runs beside the listener until ctx is done. An error ends Run.
	Upkeep func(ctx context.Context) error
	// AwaitComplete is called once the listener has caught up. It waits until the build is known to lack no event.
	AwaitComplete func(ctx context.Context) error
}

// ModelOf returns the Model of a build's store, and nil for any other store.
func ModelOf(store Store) *Model {
	if build, isBuild := store.(interface{ Model() *Model }); isBuild {
		return build.Model()
	}
	return nil
}
