package httpapi

import (
	"hash/maphash"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// eTagHashes has the second part of an ETag before 20.6: a real server puts a hash of the media type there.
var eTagHashes = map[string]string{mediaFeed: "-1955838367", mediaJSON: "-1549847642"}

// eTagHash returns the second part of an ETag, or "" for a media type without ETags. From 20.6 on it is another one
// after each start of a server.
func (c *call) eTagHash(media string) string {
	if c.since(core.Generation20) {
		return strconv.Itoa(int(int32(maphash.String(c.hashes, media))))
	}
	return eTagHashes[media]
}

func (c *call) eTag(number int64, media string) string {
	return strconv.FormatInt(number, 10) + ";" + c.eTagHash(media)
}

// revalidateHeaders returns the headers of a page that may change.
func (c *call) revalidateHeaders(number int64, media string) []string {
	if c.eTagHash(media) == "" {
		return neverCached
	}
	return append([]string{"Etag", `"` + c.eTag(number, media) + `"`}, neverCached...)
}

// cacheHeaders returns the headers of a page that does not change. A log in memory is gone after a restart, and the
// next server at the same address has other events in such a page.
func (c *call) cacheHeaders(stream string) []string {
	if _, stored := c.node.Store.(*store.Disk); !stored {
		return neverCached
	}
	visibility := "private"
	if !c.since(core.Generation20) && c.node.Access.Allowed(nil, stream, access.Read) {
		visibility = "public"
	}
	return []string{"Cache-Control", "max-age=31536000, " + visibility, "Vary", "Accept"}
}

// notModified reports whether the caller has this version of the page already.
func (c *call) notModified(number int64) bool {
	return c.eTagHash(c.media) != "" && strings.Trim(c.Header.Get("If-None-Match"), `"`) == c.eTag(number, c.media)
}
