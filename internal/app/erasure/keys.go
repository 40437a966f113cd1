package erasure

import (
	"bytes"
	"cmp"
	"context"
	"hash/maphash"
	"strings"
)

// KeyID is the public part of a key. An id is never used again after its key was erased.
type KeyID [8]byte

// Key stands for a key with which data were decrypted. It does not have the secret.
type Key struct {
	Person string
	ID     KeyID
	// IsStored asks the store, bypassing all caches, whether it still has the key. If not, the values that were
	// computed with the key expire.
	IsStored func(ctx context.Context) (bool, error)

	find Find // set by Trace.AddKey
}

func (k *Key) compare(other *Key) int {
	return cmp.Or(strings.Compare(k.Person, other.Person), bytes.Compare(k.ID[:], other.ID[:]))
}

// keySet is an immutable set of encryption keys. Nil is the empty set.
//
// It is a treap, so a set with one more key shares all but O(log n) nodes with the original. This matters
// because the state after each event can have a set of its own.
type keySet struct {
	key         *Key
	priority    uint64 // is the treap's heap priority; it is a hash of the key, so equal sets form equal trees
	size        int
	left, right *keySet
}

var prioritySeed = maphash.MakeSeed()

func setOf(k *Key) *keySet {
	priority := maphash.String(prioritySeed, k.Person) ^ maphash.Comparable(prioritySeed, k.ID)
	return &keySet{key: k, priority: priority, size: 1}
}

func (s *keySet) len() int {
	if s == nil {
		return 0
	}
	return s.size
}

// with returns a node with the key of s and the given children. It reuses s if the children are unchanged.
func (s *keySet) with(left, right *keySet) *keySet {
	if left == s.left && right == s.right {
		return s
	}
	return &keySet{s.key, s.priority, left.len() + 1 + right.len(), left, right}
}

// union returns a set with the keys of both sets.
func (s *keySet) union(other *keySet) *keySet {
	switch {
	case s == nil || s == other: // a subtree that both sets share needs no merging
		return other
	case other == nil:
		return s
	case s.priority > other.priority: // the node with the higher priority becomes the root of the merged tree
		left, right := other.split(s.key)
		return s.with(s.left.union(left), s.right.union(right))
	}

	// On a tie, prefer other's node as the root. Sharing nodes with other makes the next union with it faster.
	left, right := s.split(other.key)
	return other.with(left.union(other.left), right.union(other.right))
}

// split divides the set into the keys that sort before k and the keys that sort after k. Neither part contains k.
func (s *keySet) split(k *Key) (before, after *keySet) {
	if s == nil {
		return nil, nil
	}
	switch order := k.compare(s.key); {
	case order < 0:
		before, after = s.left.split(k)
		return before, s.with(after, s.right)
	case order > 0:
		before, after = s.right.split(k)
		return s.with(s.left, before), after
	}
	return s.left, s.right
}

// appendAll appends all keys to a list.
func (s *keySet) appendAll(list []*Key) []*Key {
	if s == nil {
		return list
	}
	return s.right.appendAll(append(s.left.appendAll(list), s.key))
}

// appendOf appends the keys that belong to the given person to a list.
func (s *keySet) appendOf(list []*Key, person string) []*Key {
	if s == nil {
		return list
	}
	if person <= s.key.Person {
		list = s.left.appendOf(list, person)
	}
	if person == s.key.Person {
		list = append(list, s.key)
	}
	if person >= s.key.Person {
		list = s.right.appendOf(list, person)
	}
	return list
}
