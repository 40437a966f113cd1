package appendqueue_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	. "github.com/goeventstore/eventstore/internal/client/appendqueue" //nolint:revive // the tables are easier to read
)

const (
	noStream     = -1
	anyVersion   = -2
	streamExists = -4
)

// play drives a queue as the transport does. The appends have the names a, b, c and so on. It writes a log of the
// requests, such as "[b c]", and of the verdicts, such as "b:again".
type play struct {
	Queue[string]
	appends  map[string]*Append[string]
	requests map[string]int // how many appends each request has, keyed by the name of its first append
	log      []string
}

type step func(*play)

func run(server Server, steps ...step) *play {
	p := &play{appends: map[string]*Append[string]{}, requests: map[string]int{}}
	p.Server = &server
	for _, s := range steps {
		s(p)
		for a, n := p.Plan(); n > 0; a, n = p.Plan() {
			p.requests[a.Owner] = n
			var names []string
			for range n {
				if names = append(names, a.Owner); p.IsOvertaken(a) {
					names = append(names, "overtaken")
				}
				a = a.Next()
			}
			p.log = append(p.log, fmt.Sprint(names))
			p.Send(n)
		}
	}
	return p
}

// add queues an async append with one event and fresh IDs. change can override these defaults.
func add(expected int64, change ...func(*Append[string])) step {
	return func(p *play) {
		n := len(p.appends)
		a := &Append[string]{Owner: string(rune('a' + n)), Sequence: uint64(n + 1), Expected: expected, Events: 1, Size: 100, Async: true}
		for _, c := range change {
			c(a)
		}
		p.appends[a.Owner] = a
		p.Add(a)
	}
}

func blocking(a *Append[string])   { a.Async = false }
func ownIDs(a *Append[string])     { a.IDs = OwnIDs }
func repeated(a *Append[string])   { a.IDs = RepeatedIDs }
func noEvents(a *Append[string])   { a.Events = 0 }
func twoEvents(a *Append[string])  { a.Events = 2 }
func metadata(a *Append[string])   { a.Metadata = true }
func otherLogin(a *Append[string]) { a.Login = []byte("ops") }
func leader(a *Append[string])     { a.RequireLeader = true }
func large(a *Append[string])      { a.Size = MaxBatch / 2 }

func due(p *play) { p.Due() }

// end completes the request whose first append has the given name.
func end(first string, r Result) step {
	return func(p *play) {
		p.Resolve(p.appends[first], p.requests[first], r, func(a *Append[string], _ int, v Verdict) {
			p.log = append(p.log, a.Owner+":"+map[Verdict]string{Done: "done", Again: "again", PartlyStored: "cut", OutOfOrder: "misplaced"}[v])
		})
	}
}

func stored(first string, number int64, events int) step {
	return end(first, Result{Outcome: Stored, First: number, Events: events})
}

func rejected(first string, current int64) step {
	return end(first, Result{Outcome: WrongVersion, Current: current, HasCurrent: true})
}

// fail simulates a failed attempt that the transport would retry.
func fail(first string, unknown bool) step {
	return func(p *play) {
		if p.Interrupt(p.appends[first], p.requests[first]) {
			end(first, Result{Outcome: Withdrawn, Unknown: unknown})(p)
		}
	}
}

var (
	batches   = Server{Batches: true}
	noBatches = Server{}
	inOrder   = Server{KeepsOrder: true}
	anyAppend = add(anyVersion)
)

type table map[string]struct {
	server Server
	steps  []step
	want   string
}

func (tests table) check(t *testing.T) {
	t.Helper()
	for name, test := range tests {
		require.Equal(t, test.want, strings.Join(run(test.server, test.steps...).log, " "), name)
	}
}

func TestWhenAppendsAreSent(t *testing.T) {
	caller, own := add(anyVersion, blocking), add(anyVersion, ownIDs)
	abandon := func(p *play) { p.Abandon(p.appends["b"]) }
	remove := func(p *play) { p.Remove(p.appends["a"]) }
	table{
		"Any has one batch under way":      {batches, []step{anyAppend, anyAppend, anyAppend, due, stored("a", 0, 1)}, "[a] a:done [b c]"},
		"also if the server keeps order":   {Server{Batches: true, KeepsOrder: true}, []step{anyAppend, anyAppend, due}, "[a]"},
		"Any waits without batches":        {noBatches, []step{anyAppend, anyAppend, anyAppend, stored("a", 0, 1)}, "[a] a:done [b]"},
		"Any follows if the order is kept": {inOrder, []step{anyAppend, anyAppend, anyAppend}, "[a] [b] [c]"},
		"but not with another login":       {inOrder, []step{anyAppend, add(anyVersion, otherLogin)}, "[a]"},
		"and not a repeat":                 {inOrder, []step{anyAppend, add(anyVersion, repeated)}, "[a]"},
		"and not an append that retries":   {inOrder, []step{anyAppend, fail("a", false), anyAppend}, "[a]"},
		"callers gather":                   {batches, []step{caller, caller, caller}, "[a]"},
		"until they are due":               {batches, []step{caller, caller, caller, due, caller}, "[a] [b c]"},
		"or have enough":                   {batches, []step{caller, caller, add(anyVersion, blocking, large)}, "[a] [b c]"},
		"callers without batches":          {noBatches, []step{caller, caller, caller}, "[a] [b] [c]"},
		"a caller stays behind":            {batches, []step{anyAppend, caller, due}, "[a]"},
		"also behind a caller that left":   {batches, []step{caller, caller, caller, due, abandon, caller, due}, "[a] [b c]"},
		"the next after one was given up":  {batches, []step{anyAppend, anyAppend, remove}, "[a] [b]"},
		"exact versions follow":            {batches, []step{add(noStream, twoEvents), add(1), add(2), due, add(3), due}, "[a] [b c] [d]"},
		"at once without batches":          {noBatches, []step{add(0), add(1), add(2)}, "[a] [b] [c]"},
		"not after a gap":                  {noBatches, []step{add(0), add(2)}, "[a]"},
		"not after Any":                    {inOrder, []step{anyAppend, add(0)}, "[a]"},
		"not without events":               {noBatches, []step{add(0, noEvents), add(0)}, "[a]"},
		"own ids do not wait":              {batches, []step{own, own, own}, "[a] [b] [c]"},
		"but for other kinds":              {inOrder, []step{anyAppend, own, anyAppend, stored("a", 0, 1)}, "[a] a:done [b]"},
		"metadata waits for all":           {noBatches, []step{caller, add(anyVersion, blocking, metadata)}, "[a]"},
	}.check(t)
}

func TestWhichAppendsShareARequest(t *testing.T) {
	for name, test := range map[string]struct {
		b, c step
		want string
	}{
		"Any":                        {anyAppend, anyAppend, "[b c]"},
		"StreamExists":               {add(streamExists), add(streamExists), "[b c]"},
		"Any and StreamExists":       {anyAppend, add(streamExists), "[b]"},
		"versions that follow":       {add(4, twoEvents), add(6), "[b c]"},
		"the same version":           {add(4), add(4), "[b]"},
		"NoStream":                   {add(noStream), add(0, otherLogin), "[b] [c]"},
		"own ids with a version":     {add(4, ownIDs), add(5, repeated), "[b c]"},
		"own ids with Any":           {anyAppend, add(anyVersion, ownIDs), "[b]"},
		"a repeat after a new event": {anyAppend, add(anyVersion, repeated), "[b]"},
		"a new event after a repeat": {add(anyVersion, repeated), anyAppend, "[b]"},
		"no events":                  {anyAppend, add(anyVersion, noEvents), "[b]"},
		"metadata":                   {anyAppend, add(anyVersion, metadata), "[b]"},
		"another login":              {anyAppend, add(anyVersion, otherLogin), "[b]"},
		"another RequireLeader":      {anyAppend, add(anyVersion, leader), "[b]"},
		"as large as a batch":        {add(anyVersion, large), add(anyVersion, large), "[b c]"},
		"larger":                     {add(anyVersion, large), add(anyVersion, func(a *Append[string]) { a.Size = MaxBatch/2 + 1 }), "[b]"},
	} {
		log := run(batches, anyAppend, test.b, test.c, due, stored("a", 0, 1)).log
		require.Equal(t, test.want, strings.Join(log[2:], " "), name)
	}
}

func TestTheResultOfABatch(t *testing.T) {
	exact := []step{add(5), add(6, twoEvents), add(8)}
	plain := []step{anyAppend, add(anyVersion, twoEvents), anyAppend}
	const failed, alone = "b:done c:done d:done", "b:again c:again d:again [b]"
	for name, test := range map[string]struct {
		batch  []step
		result step
		want   string
	}{
		"stored":                     {plain, stored("b", 1, 4), "b:done c:done d:done"},
		"cut between appends":        {plain, stored("b", 1, 1), "b:done c:again d:again [c d]"},
		"cut in an append":           {plain, stored("b", 1, 2), "b:done c:cut d:again [d]"},
		"failed":                     {plain, end("b", Result{}), failed},
		"an invalid event":           {plain, end("b", Result{Outcome: Invalid}), alone},
		"invalid, but maybe stored":  {plain, end("b", Result{Outcome: Invalid, Unknown: true}), alone},
		"withdrawn":                  {plain, end("b", Result{Outcome: Withdrawn}), "b:again c:again d:again [b c d]"},
		"withdrawn, maybe stored":    {plain, end("b", Result{Outcome: Withdrawn, Unknown: true}), alone},
		"the same, with versions":    {exact, end("b", Result{Outcome: Withdrawn, Unknown: true}), "b:again c:again d:again [b c d]"},
		"the stream does not exist":  {plain, rejected("b", -1), failed},
		"all versions are wrong":     {exact, rejected("b", 2), failed},
		"the first version is wrong": {exact, rejected("b", 6), "b:done c:again d:again [c d]"},
		"no version seems wrong":     {exact, rejected("b", 5), alone},
		"the reply has no version":   {exact, end("b", Result{Outcome: WrongVersion}), alone},
		"it may be stored in part":   {exact, end("b", Result{Outcome: WrongVersion, Unknown: true, Current: 6, HasCurrent: true}), alone},
		"it may repeat events":       {[]step{add(5, ownIDs), add(6), add(7)}, rejected("b", 6), alone},
	} {
		steps := append(append([]step{anyAppend}, test.batch...), stored("a", 0, 1), test.result)
		require.Equal(t, "[a] a:done [b c d] "+test.want, strings.Join(run(batches, steps...).log, " "), name)
	}
}

func TestFailuresOfRequestsThatFollowEachOther(t *testing.T) {
	exact := func(more ...step) []step { return append([]step{add(0), add(1), add(2)}, more...) }
	plain := func(more ...step) []step { return append([]step{anyAppend, anyAppend, anyAppend}, more...) }
	table{
		"after one has overtaken, they go one at a time": {
			noBatches, exact(rejected("b", 0), rejected("c", 0), stored("a", 1, 1), stored("b", 2, 1), add(3)),
			"[a] [b] [c] b:again c:again a:done [b] b:done [c]",
		},
		"after a busy server, they follow again when one is stored": {
			noBatches, exact(fail("a", false), rejected("b", 0), rejected("c", 0), stored("a", 1, 1)),
			"[a] [b] [c] a:again b:again c:again [a] a:done [b] [c]",
		},
		"a version that has passed is final": {
			noBatches, exact(rejected("a", 9), rejected("b", 9), rejected("c", 9)), "[a] [b] [c] a:done b:done c:done",
		},
		"a lost connection": {
			inOrder, plain(fail("a", true), fail("b", true), anyAppend, fail("c", true), stored("a", 0, 1)),
			"[a] [b] [c] a:again b:again c:again [a] a:done [b] [c] [d]",
		},
		"a later append is stored": {
			inOrder, plain(stored("a", 0, 1), fail("b", false), stored("c", 1, 1)),
			"[a] [b] [c] a:done b:again c:done [b overtaken]",
		},
		"a later append is found while an earlier one is sent again": {
			inOrder, plain(fail("a", true), fail("b", true), fail("c", true), stored("a", 0, 1), stored("c", 1, 1), stored("b", 2, 1)),
			"[a] [b] [c] a:again b:again c:again [a] a:done [b] [c] c:done b:misplaced",
		},
		"the append in the middle is found last": {
			inOrder, plain(fail("a", false), fail("b", true), fail("c", false), stored("a", 1, 1), stored("c", 2, 1), stored("b", 0, 1)),
			"[a] [b] [c] a:again b:again c:again [a] a:done [b] [c] c:done b:misplaced",
		},
		"a later append is stored, and its reply is lost": {
			inOrder, plain(fail("a", false), fail("b", true), fail("c", true), stored("a", 2, 1), stored("b", 0, 1), stored("c", 3, 1)),
			"[a] [b] [c] a:again b:again c:again [a] a:done [b] [c] b:misplaced c:done",
		},
	}.check(t)
}

func TestIsPast(t *testing.T) {
	for name, test := range map[string]struct {
		steps      []step
		sent, done bool // the first two appends
	}{
		"the second waits":            {[]step{anyAppend, anyAppend}, false, false},
		"both are sent":               {[]step{add(anyVersion, blocking), anyAppend, anyAppend}, true, false},
		"the second may need another": {[]step{add(0), add(1)}, false, false},
		"both have results":           {[]step{add(0), add(1), add(2), stored("a", 1, 1), stored("b", 2, 1)}, true, true},
	} {
		p := run(noBatches, test.steps...)
		require.Equal(t, test.sent, p.IsPast(2, true), name)
		require.Equal(t, test.done, p.IsPast(2, false), name)
	}
}
