package conformance_test

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// compare compares two JSON values, and reports the path of each difference.
func (p *httpPlayer) compare(path string, recorded, got any, differs func(field, recorded, got string)) {
	switch r := recorded.(type) {
	case map[string]any:
		if g, ok := got.(map[string]any); ok {
			keys := maps.Clone(r)
			maps.Copy(keys, g)
			for _, key := range slices.Sorted(maps.Keys(keys)) {
				inRecorded, has := r[key]
				inGot, hasOurs := g[key]
				switch {
				case !has:
					differs(path+"."+key, absent, shown(inGot))
				case !hasOurs:
					differs(path+"."+key, shown(inRecorded), absent)
				case !ofTheRun(key, inRecorded, inGot) && (!p.newer || !ofANewerRun(key, inRecorded, inGot)):
					p.compare(path+"."+key, inRecorded, inGot, differs)
				}
			}
			return
		}
	case []any:
		if g, ok := got.([]any); ok && p.newer && strings.HasSuffix(path, ".projections") {
			p.compare(path, byName(r), byName(g), differs)
			return
		}
		if g, ok := got.([]any); ok && len(g) == len(r) {
			for i := range r {
				p.compare(path+"["+strconv.Itoa(i)+"]", r[i], g[i], differs)
			}
			return
		}
	case string:
		if g, ok := got.(string); ok && p.same(r, g) {
			return
		}
	}
	if a, b := shown(recorded), shown(got); a != b {
		differs(path, a, b)
	}
}

// ofTheRun reports whether both values are of a kind that differs in each run: the rate of a client, and its address.
func ofTheRun(key string, recorded, got any) bool {
	switch key {
	case "averageItemsPerSecond":
		return isRate(recorded) && isRate(got) && recorded != 0.0
	case "from":
		return isAddress(recorded) && isAddress(got)
	default:
		return false
	}
}

// ofANewerRun reports the same for the documents of newer servers: ports and positions. Its log has other sizes, and
// its projections had not begun when they were asked.
func ofANewerRun(key string, recorded, got any) bool {
	switch key {
	case "externalTcpPort", "httpEndPointPort", "serverPort", "lastCommitPosition", "writerCheckpoint", "chaserCheckpoint":
		return isRate(recorded) && isRate(got) && recorded != 0.0 && got != 0.0
	case "internalTcpPort", "internalSecureTcpPort": // the recorded servers had a port for other nodes
		return isRate(recorded) && isRate(got)
	case "progress": // -1 is not known yet
		return (isRate(recorded) || recorded == -1.0) && isRate(got)
	case "position", "lastCheckpoint":
		return isPosition(recorded) && isPosition(got)
	default:
		return false
	}
}

// isPosition reports whether a value is the position of a projection.
func isPosition(v any) bool {
	text, ok := v.(string)
	return ok && aPlace.MatchString(text)
}

// aPlace matches the position of a projection, in a document or in the header Es-Position.
var aPlace = regexp.MustCompile(`^(?:C:\d+/P:-?\d+|\{"\$c":\d+,"\$p":-?\d+\})$`)

// byName returns a list of projections as an object, because their order is another one after each start of a newer
// server.
func byName(list []any) map[string]any {
	named := make(map[string]any, len(list))
	for i, item := range list {
		p, _ := item.(map[string]any)
		name, ok := p["name"].(string)
		if !ok {
			name = strconv.Itoa(i)
		}
		named[name] = item
	}
	return named
}

func isRate(v any) bool {
	rate, ok := v.(float64)
	return ok && rate >= 0
}

func isAddress(v any) bool {
	text, ok := v.(string)
	addr, err := netip.ParseAddrPort(text)
	return ok && err == nil && addr.Addr().IsLoopback() && addr.Port() != 0
}

func shown(v any) string {
	b, _ := json.Marshal(v)
	return string(b)
}

// same reports whether two strings are equal except for the address of the server, times and ids.
func (p *httpPlayer) same(recorded, got string) bool {
	recorded = recordedURL.ReplaceAllString(recorded, p.url)
	if recorded == got || p.samePositions(recorded, got) || p.newer && p.sameETag(recorded, got) {
		return true
	}
	if theirs := aTime.ReplaceAllString(recorded, "$2"); theirs != recorded && theirs == aTime.ReplaceAllString(got, "$2") {
		return true
	}
	return p.sameIDs(recorded, got)
}

// aTime matches a time with its zone.
var aTime = regexp.MustCompile(`[0-9]{4}(?:-[0-9]{2}){2}T[0-9]{2}(?::[0-9]{2}){2}(\.[0-9]+)?(Z|\+00:00)`)

// anID matches an id.
var anID = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)

// sameIDs reports whether two strings only differ in their ids. It remembers our ids.
func (p *httpPlayer) sameIDs(recorded, got string) bool {
	theirs, ours := anID.FindAllString(recorded, -1), anID.FindAllString(got, -1)
	if len(theirs) == 0 || len(theirs) != len(ours) || anID.ReplaceAllString(recorded, "") != anID.ReplaceAllString(got, "") {
		return false
	}
	for i, id := range theirs {
		if known, ok := p.ids[id]; ok && known != ours[i] {
			return false
		}
		p.ids[id] = ours[i]
	}
	return true
}

// anETag matches the tag of a page: a number and a hash of the media type.
var anETag = regexp.MustCompile(`^"?([0-9]+);(-?[0-9]+)"?$`)

// sameETag reports whether two tags only differ in their hashes. It remembers our hashes.
func (p *httpPlayer) sameETag(recorded, got string) bool {
	theirs, ours := anETag.FindStringSubmatch(recorded), anETag.FindStringSubmatch(got)
	if theirs == nil || ours == nil || theirs[1] != ours[1] {
		return false
	}
	if known, ok := p.ids[theirs[2]]; ok && known != ours[2] {
		return false
	}
	p.ids[theirs[2]] = ours[2]
	return true
}

// aPosition matches a position in the log.
var aPosition = regexp.MustCompile(`(C:|P:|\$c":|\$p":)[0-9]+`)

// samePositions reports whether two strings only differ in their positions in the log. It remembers our positions.
func (p *httpPlayer) samePositions(recorded, got string) bool {
	theirs, ours := aPosition.FindAllString(recorded, -1), aPosition.FindAllString(got, -1)
	if len(theirs) == 0 || len(theirs) != len(ours) || aPosition.ReplaceAllString(recorded, "$1") != aPosition.ReplaceAllString(got, "$1") {
		return false
	}
	for i := range theirs {
		number := func(path string) string { return path[strings.LastIndexByte(path, ':')+1:] }
		if known, ok := p.ids[number(theirs[i])]; ok && known != number(ours[i]) {
			return false
		}
		p.ids[number(theirs[i])] = number(ours[i])
	}
	return true
}

// Only values that differ in each run may be ignored.
func TestWhatIsOfTheRun(t *testing.T) {
	for _, c := range []struct {
		recorded, got string
		field         string // that differs
	}{
		{`{"averageItemsPerSecond": 5.0}`, `{"averageItemsPerSecond": 7}`, ""},
		{`{"averageItemsPerSecond": 5.0}`, `{"averageItemsPerSecond": 5}`, ""},
		{`{"averageItemsPerSecond": 5.0}`, `{"averageItemsPerSecond": -1}`, "body.averageItemsPerSecond"},
		{`{"averageItemsPerSecond": 5.0}`, `{"averageItemsPerSecond": "7"}`, "body.averageItemsPerSecond"},
		{`{"averageItemsPerSecond": 0.0}`, `{"averageItemsPerSecond": 7}`, "body.averageItemsPerSecond"},
		{`{"connections": [{"from": "127.0.0.1:35180"}]}`, `{"connections": [{"from": "127.0.0.1:35181"}]}`, ""},
		{`{"connections": [{"from": "127.0.0.1:35180"}]}`, `{"connections": [{"from": "127.0.0.1:35180"}]}`, ""},
		{`{"connections": [{"from": "127.0.0.1:35180"}]}`, `{"connections": [{"from": "127.0.0.1:0"}]}`, "body.connections[0].from"},
		{`{"connections": [{"from": "127.0.0.1:35180"}]}`, `{"connections": [{"from": ""}]}`, "body.connections[0].from"},
		{`{"connections": [{"from": "127.0.0.1:35180"}]}`, `{"connections": [{}]}`, "body.connections[0].from"},
		{`{"total": 5}`, `{"total": 7}`, "body.total"},
	} {
		p := httpPlayer{t: t, url: "http://127.0.0.1:1", ids: map[string]string{}}
		found := p.differences(&httpPair{reply: httpReply{body: c.recorded}}, httpReply{body: c.got})
		if c.field == "" {
			require.Empty(t, found, "%s, %s", c.recorded, c.got)
			continue
		}
		require.Len(t, found, 1, "%s, %s", c.recorded, c.got)
		require.Equal(t, c.field, found[0].field)
	}
}

// The hash in a tag of a newer server may differ, but must stay the same in a run. The number must be the recorded one.
func TestTagsOfNewerServers(t *testing.T) {
	for _, c := range []struct {
		newer bool
		got   []string // the tags that reply "3;-5" and then "4;-5"
		found int
	}{
		{true, []string{`"3;77"`, `"4;77"`}, 0},
		{true, []string{`"3;77"`, `"4;78"`}, 1},
		{true, []string{`"4;77"`, `"4;77"`}, 1},
		{false, []string{`"3;77"`, `"4;-5"`}, 1},
	} {
		p := httpPlayer{t: t, ids: map[string]string{}, newer: c.newer}
		found := 0
		for i, recorded := range []string{`"3;-5"`, `"4;-5"`} {
			x := httpPair{reply: httpReply{reason: "as written by a proxy", header: http.Header{"Etag": {recorded}}}}
			ours := httpReply{reason: x.reply.reason, header: http.Header{"Etag": {c.got[i]}}}
			if c.newer {
				ours.reason = "another one"
			}
			found += len(p.differences(&x, ours))
		}
		require.Equal(t, c.found, found, "%v", c)
	}
}
