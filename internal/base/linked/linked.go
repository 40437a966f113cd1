// Package linked is a doubly linked list whose items contain their own links. Unlike container/list it allocates
// nothing, which matters for the queues that every append and every message passes through.
package linked

// Link is the field of a T that puts it into a List. The zero value is in no list. An item must not be copied while it
// is in one.
type Link[T any] struct {
	prev, next *Link[T]
	item       *T // nil unless the link is in a list
}

// Next returns the item after this one, or nil.
func (k *Link[T]) Next() *T { return k.next.get() }

// Prev returns the item before this one, or nil.
func (k *Link[T]) Prev() *T { return k.prev.get() }

func (k *Link[T]) get() *T {
	if k == nil {
		return nil
	}
	return k.item
}

// List is a list of items that have a Link. The zero value is empty. It is not safe for concurrent use.
type List[T any] struct{ first, last *Link[T] }

// First returns the first item, or nil if the list is empty.
func (l *List[T]) First() *T { return l.first.get() }

// Add appends item. k is its link, which must be in no list.
func (l *List[T]) Add(item *T, k *Link[T]) { l.insertAfter(l.last, item, k) }

// AddInOrder is like Add, but puts item before the items at the end of the list for which isLater reports true.
func (l *List[T]) AddInOrder(item *T, k *Link[T], isLater func(other *T) bool) {
	prev := l.last
	for prev != nil && isLater(prev.item) {
		prev = prev.prev
	}
	l.insertAfter(prev, item, k)
}

func (l *List[T]) insertAfter(prev *Link[T], item *T, k *Link[T]) {
	k.item = item
	k.prev = prev
	if prev == nil {
		k.next = l.first
		l.first = k
	} else {
		k.next = prev.next
		prev.next = k
	}

	if k.next == nil {
		l.last = k
	} else {
		k.next.prev = k
	}
}

// Remove takes the item of k out of the list, and reports whether it was in it. k must not be in another list.
func (l *List[T]) Remove(k *Link[T]) bool {
	if k.item == nil {
		return false
	}

	if k.prev == nil {
		l.first = k.next
	} else {
		k.prev.next = k.next
	}
	if k.next == nil {
		l.last = k.prev
	} else {
		k.next.prev = k.prev
	}
	*k = Link[T]{}
	return true
}
