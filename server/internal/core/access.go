package core

import (
	"context"
	"log/slog"
	"strings"

	"github.com/goeventstore/eventstore/internal/protocol/access"
	"github.com/goeventstore/eventstore/messages"
)

// accessList returns the committed access list of a stream.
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

// accessChanged makes committed changes of $settings and of access lists take effect. The writer calls it after each
// commit, before it replies, so that a client that has the reply to its change is already bound by it.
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

// loadSettings reads the default access lists from the last event of $settings. Only the writer calls it.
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
