package core

import (
	"context"
	"log/slog"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
)

// accessList returns a stream's access control list, as set in its committed metadata.
func (n *Node) accessList(stream string) (*access.List, error) {
	v := n.View()
	head, err := v.Store.Head(stream, v.At)
	if err != nil {
		return nil, err
	}

	m, err := v.metadata(stream, head.Meta)
	if err != nil {
		return nil, err
	}
	return &m.ACL, nil
}

// accessChanged applies the permission changes of a commit, which are writes to $settings or to stream metadata. It
// runs before the writer replies, so the new permissions are already enforced when the client sees its write succeed.
func (n *Node) accessChanged(streams []string) {
	for _, stream := range streams {
		if stream[0] != '$' {
			continue
		}

		if stream == access.SettingsStream {
			if err := n.loadSettings(); err != nil {
				n.Log.LogAttrs(context.Background(), slog.LevelError, "cannot read $settings", slog.Any("err", err))
			}
		}
		if stream == access.SettingsStream || strings.HasPrefix(stream, metaPrefix) {
			n.Access.Changed()
		}
	}
}

// loadSettings loads the default permissions from the latest event in $settings. Only the writer may call it.
func (n *Node) loadSettings() error {
	v := n.View()
	head, err := v.Store.Head(access.SettingsStream, v.At)
	if err != nil {
		return err
	}

	loaded := access.BuiltInSettings
	if head.Last >= 0 && !head.Tombstoned {
		var e messages.EventRecord
		if e, err = v.EventRecord(access.SettingsStream, head.Last); err != nil {
			return err
		}
		loaded = access.ParseSettings(e.Data)
	}

	n.Access.SetDefaults(loaded)
	return nil
}
