package httpapi

import (
	"hash/maphash"
	"strconv"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/server/internal/core"
	"github.com/goeventstore/eventstore/server/internal/store"
)

// eTagHashes maps a media type to the hash that EventStoreDB versions before 20.6 put at the end of an ETag.
var eTagHashes = map[string]string{mediaFeed: "-1955838367", mediaJSON: "-1549847642"}

// eTagHash returns the part of an ETag that identifies the media type, or "" if the media type gets no ETag. From 20.6
// on, the hash changes every time the server starts.
func (c *call) eTagHash(media string) string {
	if c.since(core.Generation20) {
		return strconv.Itoa(int(int32(maphash.String(c.eTagSeed, media))))
	}
	return eTagHashes[media]
}

func (c *call) eTag(number int64, media string) string {
	return strconv.FormatInt(number, 10) + ";" + c.eTagHash(media)
}

// revalidateHeaders returns the caching headers for a page that may still change. They make clients check with the
// server before reusing a cached copy.
func (c *call) revalidateHeaders(number int64, media string) []string {
	if c.eTagHash(media) == "" {
		return neverCached
	}
	return append([]string{"Etag", `"` + c.eTag(number, media) + `"`}, neverCached...)
}

// cacheHeaders returns the caching headers for a page that will never change.
func (c *call) cacheHeaders(stream string) []string {
	// Disable caching for an in-memory database. After a restart, the same URL would refer to different events.
	if _, stored := c.node.Store.(*store.Disk); !stored {
		return neverCached
	}

	visibility := "private"
	if !c.since(core.Generation20) && c.node.Access.Allowed(nil, stream, access.Read) {
		visibility = "public"
	}
	return []string{"Cache-Control", "max-age=31536000, " + visibility, "Vary", "Accept"}
}

// notModified reports whether the request's If-None-Match header shows that the client's cached page is current.
func (c *call) notModified(number int64) bool {
	return c.eTagHash(c.media) != "" && strings.Trim(c.Header.Get("If-None-Match"), `"`) == c.eTag(number, c.media)
}
