package settings

import (
	"fmt"
	"strings"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/checkpoints"
	"github.com/goeventstore/eventstore/internal/app/filters"
	"github.com/goeventstore/eventstore/internal/app/invoke"
	"github.com/goeventstore/eventstore/internal/base/oneline"
	"github.com/goeventstore/eventstore/listener/internal/eventinfo"
)

// This file owns the question which events a listener gets. Whatever reads the followed stream asks one of these
// functions, which tests/rules checks. Each adds one condition to the one above it:
//
//	Offers        Config.Where matches the event, and it is none of the listener's own records
//	Wants         Config.Pick accepts it
//	PartitionFor  Config.Key gives it a partition
//	Gets          that partition is the one of these settings
//
// All of them give the event the form in which the handler gets it. Their error is a panic of Pick or Key.

// Offers reports whether an event gets as far as Config.Pick. It calls no function of the program.
func (s *Settings) Offers(e *eventstore.ResolvedEvent) bool {
	filters.Unresolve(s.Filter, e)
	return filters.Matches(s.Filter, e) && !s.IsOwnRecord(e)
}

// WillOffer is like Offers, for an event of $all that the server has yet to add to the followed stream or index.
// Config.Pick cannot be asked about it, because it may expect the link that does not exist yet.
func (s *Settings) WillOffer(e *eventstore.Event) bool { return s.Filter == nil || s.Filter.Match(e) }

// Wants reports whether the handler gets an event, in whichever partition.
func (s *Settings) Wants(e *eventstore.ResolvedEvent) (bool, error) {
	isOffered := s.Offers(e)
	if !isOffered || s.Pick == nil {
		return isOffered, nil
	}
	return callWith("Config.Pick", s.Pick, *e)
}

// PartitionFor returns the partition that gets an event, or NoPartition. Without partitions, that is partition 0.
func (s *Settings) PartitionFor(e *eventstore.ResolvedEvent) (int, error) {
	isWanted, err := s.Wants(e)
	switch {
	case !isWanted:
		return NoPartition, err
	case s.Partitions == 0:
		return 0, nil
	}

	key, err := s.KeyOf(*e)
	if err != nil {
		return NoPartition, err
	}
	return s.PartitionOf(StoredKey(key)), nil
}

// Gets reports whether the runner with these settings gets an event.
func (s *Settings) Gets(e *eventstore.ResolvedEvent) (bool, error) {
	number, err := s.PartitionFor(e)
	return number == s.partition, err
}

// SelectsEvents reports whether Gets can refuse an event of the application.
func (s *Settings) SelectsEvents() bool { return s.Filter != nil || s.Pick != nil || s.IsPartition() }

// IsOwnRecord reports whether an event is bookkeeping. Handling it would cause further records without end.
func (s *Settings) IsOwnRecord(e *eventstore.ResolvedEvent) bool {
	if e.All {
		return s.OwnRecords().Has(e.Original())
	}

	// A program that follows a stream such as $ce-checkpoint asks for the records in it, so only ours are left out.
	// Package listener refuses to follow the listener's failure stream.
	prefix := s.StoreTraits().StreamPrefix
	if prefix == "" || e.Event == nil || e.Event.Type != checkpoints.Type {
		return false
	}
	rest, isOurs := strings.CutPrefix(e.Event.Stream, prefix+s.Name)
	return isOurs && (rest == "" || rest[0] == '/')
}

// OwnRecords returns which records of $all are the listener's own.
func (s *Settings) OwnRecords() checkpoints.Own {
	prefix := s.StoreTraits().StreamPrefix
	return checkpoints.Own{
		Name:         s.Name,
		Failures:     s.OnFailure.Stream,
		StorePrefix:  prefix,
		IsUnfiltered: s.Filter == nil,
		WritesToLog:  prefix != "" || s.OnFailure.Stream != "" || s.Report,
	}
}

// KeyOf returns the result of Config.Key for e. It returns a panic as an error.
func (s *Settings) KeyOf(e eventstore.ResolvedEvent) (string, error) {
	return callWith("Config.Key", s.Key, e)
}

// callWith calls a user's callback with e. It returns a panic as an error that names the callback and the event.
func callWith[T any](name string, callback func(eventstore.ResolvedEvent) T, e eventstore.ResolvedEvent) (result T, err error) {
	err = invoke.Callback(name, func() error {
		result = callback(e)
		return nil
	})
	if err != nil {
		return result, fmt.Errorf("event %v: %w", oneline.Name(eventinfo.Target(&e).String()), err)
	}
	return result, nil
}
