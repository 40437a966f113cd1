package transfer_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/internal/app/streamcopy"
)

// rawMetadata returns the data of the last metadata event of a stream.
func (s side) rawMetadata(stream string) string {
	s.T.Helper()
	e, err := s.LastEvent(s.T.Context(), "$$"+stream)
	require.NoError(s.T, err)
	return string(e.Event.Data)
}

func directly(t *testing.T, to, from side) streamcopy.Report {
	t.Helper()
	return run(t, job(to, from))
}

// eachMove is eachWay with the servers of withTwo.
func eachMove(t *testing.T, test func(t *testing.T, to, from side, move func() streamcopy.Report)) {
	t.Helper()
	eachWay(t, func(t *testing.T, move mover) {
		to, from := newSide(t, "23.10").overGRPC(), newSide(t, "4.1")
		test(t, to, from, func() streamcopy.Report { return move(t, to, from) })
	})
}

func notes(r streamcopy.Report) string { return strings.Join(r.Notes, "\n") }

func TestMetadataKeepTheirBytesUnlessTheyWouldHarm(t *testing.T) {
	cases := map[string]struct {
		source, copy string // copy is empty if it is the same
		shown        int    // of three events
	}{
		"comma":    {source: `{"$acl":{"$r":"hr"},}`, shown: 3},
		"lenient":  {source: `{ $tb: 0x1, 'owner': "ü" } trailing`, shown: 2},
		"spelling": {source: "{\r\n  \"z\": 1.10, \"a\": 12345678901234567890,\r\n  \"$maxCount\": 3 }", shown: 3},
		"empty":    {source: `{}`, shown: 3},
		"fillers":  {`{"z":1.10,$maxCount:2,}`, `{"z":1.10,"$maxCount":2,"$tb":1}`, 2},
		"bom":      {"\uFEFF" + `{"$tb": 1}`, `{"$tb": 1}`, 2},
		"text":     {`{"$maxCount":"1"}`, `{"ignoredMetadata":"{\"$maxCount\":\"1\"}"}`, 3},
		"repeated": {`{"$tb":"x","$tb":2}`, `{"ignoredMetadata":"{\"$tb\":\"x\",\"$tb\":2}"}`, 3},
		"comment":  {`{"$tb":2/**/}`, `{"ignoredMetadata":"{\"$tb\":2/**/}"}`, 3},
		"cut":      {`{"$tb":`, `{"ignoredMetadata":"{\"$tb\":"}`, 3},
	}
	eachMove(t, func(t *testing.T, to, from side, move func() streamcopy.Report) {
		for name, c := range cases {
			from.Add(name, name, name)
			from.PutMetadata(name, c.source)
		}
		r := move()
		for name, c := range cases {
			if c.copy == "" {
				c.copy = c.source
			}
			require.Equal(t, c.copy, to.rawMetadata(name), name)
			require.Len(t, from.log(name, eventstore.Start), c.shown, name)
			require.Equal(t, from.log(name, eventstore.Start), to.log(name, eventstore.Start), name)
			require.Equal(t, strings.Contains(c.copy, "ignored"), strings.Contains(notes(r), `"`+name+`"`), name)
		}
		before := to.Position()
		move()
		require.Equal(t, before, to.Position(), "a repeated run stores nothing")
	})
}

func TestMetadataThatAreNotMarkedAsJSONHideNothing(t *testing.T) {
	eachMove(t, func(t *testing.T, to, from side, move func() streamcopy.Report) {
		from.Add("a-1", "a-1")
		from.Must(from.AppendOne(t.Context(), "$$a-1", eventstore.Any, eventstore.EventData{Type: "$metadata", Data: []byte(`{"$tb":1}`)}))
		require.Contains(t, notes(move()), "ignores the metadata")
		require.Equal(t, []string{"0@a-1", "1@a-1"}, to.log("a-1", eventstore.Start))
	})
}

func TestIgnoredMetadataDoNotShowFillers(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		from.Add("a-1", "a-1")
		from.PutMetadata("a-1", `{"$tb":1}`)
		_, err := from.Scavenge(t.Context())
		require.NoError(t, err)
		from.PutMetadata("a-1", `[]`)
		directly(t, to, from)
		page, err := to.ReadPage(t.Context(), "a-1", eventstore.Start, 10)
		require.NoError(t, err)
		require.Len(t, page.Events, 1)
	})
}

// 2147483647 means a soft delete only before 4.0.
func TestTheNumberOfASoftDeleteDependsOnTheSource(t *testing.T) {
	for version, want := range map[string]error{"3.9.4": eventstore.ErrStreamNotFound, "4.1": nil} {
		synctest.Test(t, func(t *testing.T) {
			to, from := newSide(t, "23.10"), newSide(t, version)
			from.Add("a-1")
			from.PutMetadata("a-1", `{"owner":1,"$tb":2147483647}`)
			directly(t, to, from)
			for _, s := range []side{from, to} {
				_, err := s.ReadPage(t.Context(), "a-1", eventstore.Start, 1)
				require.ErrorIs(t, err, want, version)
			}
		})
	}
}

func TestAStreamWithMaxCountKeepsItsMetadataWhileItGrows(t *testing.T) {
	withTwo(t, func(t *testing.T, to, from side) {
		const metadata = `{ "$maxCount": 2 }`
		from.PutMetadata("a-1", metadata)
		for range 4 {
			from.Add("a-1")
			directly(t, to, from)
		}
		require.Equal(t, metadata, to.rawMetadata("a-1"))
		require.Equal(t, from.Shown("a-1"), to.Shown("a-1"))
	})
}

func TestASoftDeleteOfAStreamWithoutEventsIsCopied(t *testing.T) {
	for _, version := range []string{"3.9.4", "26.1"} {
		synctest.Test(t, func(t *testing.T) {
			to, from := newSide(t, version), newSide(t, "4.1")
			from.Must(from.Delete(t.Context(), "a-1", eventstore.Any))
			directly(t, to, from)
			m, err := to.Metadata(t.Context(), "a-1")
			require.NoError(t, err)
			require.True(t, m.SoftDeleted(), version)
		})
	}
}

// When a server restores a soft-deleted stream without events, it adds "$tb":0 to the metadata.
func TestAStreamThatWasDeletedBeforeItsFirstEventCanBeRestored(t *testing.T) {
	for _, version := range []string{"3.9.4", "26.1"} {
		for _, metadata := range []string{`{}`, `{"$maxAge":3600}`, `{"$tb":0}`} {
			synctest.Test(t, func(t *testing.T) {
				to, from := newSide(t, version), newSide(t, "4.1")
				from.Must(from.Delete(t.Context(), "a-1", eventstore.Any))
				run(t, job(to, from))
				from.Add("a-1")
				synctest.Wait()
				from.PutMetadata("a-1", metadata)
				run(t, job(to, from))
				require.Equal(t, from.Shown("a-1"), to.Shown("a-1"), "%s, %s", version, metadata)

				before := to.Position()
				run(t, job(to, from))
				require.Equal(t, before, to.Position(), "a repeated run stores nothing: %s, %s", version, metadata)
			})
		}
	}
}
