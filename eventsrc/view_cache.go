package eventsrc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"reflect"
	"strings"
	"sync/atomic"
	"time"

	"github.com/goeventstore/eventstore/internal/app/engine"
	"github.com/goeventstore/eventstore/internal/base/jsonshape"
	"github.com/goeventstore/eventstore/internal/client/transport"
)

// viewCore is the non-generic implementation of View.
type viewCore struct {
	stream    *streamCore
	cfg       ViewConfig[any, any]
	valueType reflect.Type
	guard     *engine.Guard // protects cached values against mutation by application callbacks; may be nil
	cache     engine.Cache[*entry]
	tail      int64 // how many of the last events determine the value; 0 means all
	outage    outage
	// yielded counts the states that iterators have returned. Only the first ones get a slow check for mutation.
	yielded atomic.Int64

	// version identifies the format of saved values. It is ViewConfig.Version plus a checksum of their type definition.
	version string
	// oldVersion is the Snapshot.Version that earlier releases wrote. We need it to recognize their snapshots.
	oldVersion string
	// snapshotVersion labels automatic snapshots, so that we notice when a change to the application outdates them.
	snapshotVersion string
	// formerVersion is a second version string that we accept, so that existing snapshots stay readable. Our earlier
	// releases wrote it when built with Go 1.27, which renamed json.RawMessage and so changed our type checksums.
	formerVersion string
	isPersonal    bool // isPersonal is true if the view stores snapshots and its events can contain personal data.
}

func newView(of anyStream, valueType reflect.Type, cfg ViewConfig[any, any]) anyView {
	stream := of.(*streamCore)
	invalid := func(format string, args ...any) {
		panic(fmt.Sprintf("eventsrc: a view of %q: %s", stream.category, fmt.Sprintf(format, args...)))
	}

	typePath, typeName := jsonshape.DeclaredAs(valueType)
	if cfg.Name == "" {
		cfg.Name = typeName
	}
	if cfg.Logger == nil {
		cfg.Logger = defaultLogger(stream.storage, cfg.Snapshots)
	}
	cfg.SnapshotEvery = cmp.Or(cfg.SnapshotEvery, 100)
	cfg.SnapshotTimeout = cmp.Or(cfg.SnapshotTimeout, 2*time.Second)
	cfg.CacheSize = cmp.Or(cfg.CacheSize, 10_000)
	cfg.CacheBytes = cmp.Or(cfg.CacheBytes, engine.DefaultCacheBytes)

	switch {
	case cfg.Evolve == nil && cfg.EvolveState == nil:
		invalid("set Evolve or EvolveState")
	case cfg.Evolve != nil && cfg.EvolveState != nil:
		invalid("Evolve and EvolveState are both set: remove one of them")
	case cfg.StreamKey == nil && cfg.Keys != nil:
		invalid("Keys is set, but StreamKey is not: set both")
	case cfg.StreamKey != nil && cfg.Keys == nil:
		invalid("StreamKey is set, but Keys is not: set both")
	}
	for name, value := range map[string]int64{
		"SnapshotEvery":   int64(cfg.SnapshotEvery),
		"SnapshotBytes":   int64(cfg.SnapshotBytes),
		"CacheSize":       int64(cfg.CacheSize),
		"SnapshotAfter":   int64(cfg.SnapshotAfter),
		"SnapshotTimeout": int64(cfg.SnapshotTimeout),
		"CacheBytes":      int64(cfg.CacheBytes),
	} {
		if value < 0 {
			invalid("%s must not be negative, got %d", name, value)
		}
	}

	v := &viewCore{stream: stream, cfg: cfg, valueType: valueType}
	v.cache = engine.Cache[*entry]{MaxBytes: cfg.CacheBytes, MaxWeight: cfg.CacheSize, Weight: func(*entry) int { return 1 }}
	v.setGuard(engine.NewGuard(valueType, cfg.Clone, engine.NewPurity(valueType, v.evolveName(), false, v.logChange)))

	if cfg.Snapshots != nil {
		shape, formerShape, err := jsonshape.Of(valueType)
		if err != nil {
			invalid("a snapshot cannot store the value: %v", err)
		}
		if cfg.Name == "" || strings.Contains(cfg.Name, "-") {
			invalid("snapshots need a Name without \"-\", got %q for %v: set ViewConfig.Name", cfg.Name, valueType)
		}

		v.version = fmt.Sprintf("%d.%s", cfg.Version, shape)
		v.formerVersion = fmt.Sprintf("%d.%s", cfg.Version, formerShape)
		// Make the snapshot version depend on which event types we know. Say an older instance of the application
		// ignores a new event type, and saves a snapshot without it. The differing version makes us skip that snapshot.
		types := append(stream.events.Names(), typePath)
		v.oldVersion = fmt.Sprintf("%s.%08x", v.version, crc32.ChecksumIEEE([]byte(strings.Join(types, "\n"))))
		v.snapshotVersion = v.oldVersion + "." + stream.events.Checksum()
		v.isPersonal = stream.events.IsPersonal()
	}

	stream.mu.Lock()
	defer stream.mu.Unlock()
	for _, other := range stream.views {
		if other.snapshotName() == v.snapshotName() && v.snapshotName() != "" {
			invalid("another view is also named %q: set ViewConfig.Name on one of them", cfg.Name)
		}
	}
	stream.views = append(stream.views, v)
	stream.engine.AllRequests.RaiseLimit(cfg.CacheBytes)
	return v
}

func (v *viewCore) evolveName() string {
	if v.cfg.EvolveState != nil {
		return "EvolveState"
	}
	return "Evolve"
}

func (v *viewCore) logChange(err error) {
	v.cfg.Logger.Error("a view no longer caches its values, and its earlier snapshots may be wrong", slog.String("view", v.cfg.Name),
		slog.String("category", v.stream.category), slog.Any("err", err))
}

// changesInPlace reports whether Evolve was caught modifying its argument. If so, any state that was shared between
// callers may be corrupt.
func (v *viewCore) changesInPlace() bool { return v.cache.Purity.IsBroken() }

func (v *viewCore) streamKey(key string) string {
	if v.cfg.StreamKey != nil {
		return v.cfg.StreamKey(key)
	}
	return key
}

// latest returns the current state of a stream. It reads the events that the cache does not have yet.
func (v *viewCore) latest(ctx context.Context, key string) (*entry, error) {
	return v.cache.Load(ctx, key, func(known *entry) (*entry, error) { return v.refresh(ctx, key, known) })
}

// refresh brings a stream's cached state up to date, and stores a snapshot if one is due.
func (v *viewCore) refresh(ctx context.Context, key string, known *entry) (*entry, error) {
	next, err := (*entry)(nil), engine.ErrOtherEvents
	if known != nil && !v.changesInPlace() { // we have a cached state, and it is safe to build on
		next, err = v.advance(ctx, key, known, v.spanUntil(engine.End))
	}
	// If application code was caught mutating a state, the cached one may be corrupt. Set err to force a reload.
	if v.changesInPlace() {
		known, err = nil, engine.ErrOtherEvents
	}

	if errors.Is(err, engine.ErrOtherEvents) || errors.Is(err, ErrTruncated) {
		if known != nil {
			// Fetch the cached entry again, because the failed update above may have swapped it for a copy. We later
			// store our result with a compare-and-swap, which needs the entry that is really in the cache.
			known = v.cache.Get(key)
		}
		next, err = v.load(ctx, key, v.spanUntil(engine.End))
	}

	if err != nil {
		hasProgress := next != nil && (known == nil || next.Last > known.Last)
		if hasProgress {
			v.cache.Replace(key, known, next) // keep the progress, so that the next call resumes there
		}
		return nil, err
	}

	if known != nil && known.lastRead == nil && known.Watermark == next.Watermark {
		next = known
	} else if !v.cache.Replace(key, known, next) {
		return next, nil
	}
	return v.saveSnapshot(ctx, key, next), nil
}

// load computes an entry without the cache: from a snapshot and the events after it, or else from all events.
func (v *viewCore) load(ctx context.Context, key string, s span) (*entry, error) {
	v.tryRemoveLegacy(ctx, key)
	if !v.outage.isActive() {
		if next, err := v.loadStored(ctx, key, s, toSaveTime); !errors.Is(err, errNoSnapshot) {
			return next, err
		}
	}

	next, truncated := v.advance(ctx, key, v.emptyEntry(key), s)
	if !errors.Is(truncated, ErrTruncated) {
		return next, truncated
	}

	// The oldest events were deleted, so start from a snapshot. Retry if the events after it are missing too. Another
	// process may have just saved a newer snapshot and deleted them.
	var err error
	for range 5 {
		next, err = v.loadStored(ctx, key, s, toReplaceEvents)
		if !errors.Is(err, errNoSnapshot) {
			return next, err
		}
	}

	switch {
	case err == errNoSnapshot && v.cfg.AllowTruncated: //nolint:errorlint // wrapped, it means an unusable snapshot
		s.Gaps = true
		return v.advance(ctx, key, v.emptyEntry(key), s)
	case err == errNoSnapshot || errors.Is(err, errEpochVersion): //nolint:errorlint // only the unwrapped error
		return nil, fmt.Errorf("%w, and %w", truncated, err)
	default: // reading the snapshots failed, which may be temporary, so let the caller retry
		return nil, fmt.Errorf("%v, and %w", truncated, err) //nolint:errorlint // ErrTruncated would look permanent
	}
}

var errNoSnapshot = errors.New("the view has no snapshot that replaces them")

// loadStored computes a stream's state from a saved snapshot and the events after it.
func (v *viewCore) loadStored(ctx context.Context, key string, s span, why purpose) (*entry, error) {
	none := errNoSnapshot
	for en, err := range v.storedEntries(ctx, key, s.Until, why) {
		if err != nil {
			if !errors.Is(err, errEpochVersion) {
				v.warn(ctx, "read", key, err)
			}
			none = fmt.Errorf("%w: %w", errNoSnapshot, err)
			continue
		}

		next, err := v.advance(ctx, key, en, s)
		if !errors.Is(err, engine.ErrOtherEvents) && !errors.Is(err, ErrTruncated) {
			return next, err
		}
	}
	return nil, none // no snapshot was usable; this error matches errNoSnapshot
}

// warn logs a snapshot failure that is not returned to the caller.
func (v *viewCore) warn(ctx context.Context, operation, key string, err error) {
	// A cancellation only means that the caller gave up. Log an expired deadline, because the storage may be at fault.
	if ctx.Err() != nil && errors.Is(err, context.Canceled) {
		return
	}
	v.cfg.Logger.WarnContext(ctx, "cannot use a snapshot", slog.String("operation", operation), slog.String("view", v.cfg.Name),
		slog.String("stream", v.stream.name(key)), slog.Any("err", err))
}

// defaultLogger returns the default of ViewConfig.Logger.
func defaultLogger(events Storage, snapshots SnapshotStorage) *slog.Logger {
	if s, ok := events.(clientStorage); ok {
		return s.Client.Logger()
	}
	if s, ok := snapshots.(clientSnapshots); ok {
		return s.client.Logger()
	}
	return transport.DefaultLogger()
}
