package typed_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/goeventstore/eventstore"
	"github.com/goeventstore/eventstore/typed"
)

func TestJSONReadsAMessageInBothSpellings(t *testing.T) {
	type file = *descriptorpb.FileDescriptorProto
	events := typed.NewRegistry[file](typed.JSON("file", typed.Formerly("old", func(f file) (file, error) { return f, nil })))

	for _, data := range []string{
		`{"message_type":[{"field":[{"type_name":"money"}]}]}`,
		`{"messageType":[{"field":[{"typeName":"money","label":"LABEL_OPTIONAL"}]}],"addedLater":1}`,
		`{"message_type":[{"field":[{"typeName":"money"}]}]}`,
		`{"name":"typeName","message_type":[{"field":[{"type_name":"money"}]}]}`,
	} {
		for _, name := range events.Names() {
			e, err := events.Decode(eventstore.ResolvedEvent{Event: &eventstore.Event{Type: name, JSON: true, Data: []byte(data)}})
			require.NoError(t, err, data)
			require.Len(t, e.Value.GetMessageType(), 1, data)
			require.Equal(t, "money", e.Value.GetMessageType()[0].GetField()[0].GetTypeName(), data)
		}
	}
}

func TestATypeThatEmbedsAMessageIsNoMessage(t *testing.T) {
	type noted struct {
		*descriptorpb.FileDescriptorProto
		Note string
	}

	e := typed.NewRegistry[*noted](typed.JSON[*noted]("noted")).EventForTest("s", &noted{Note: "messageType"})

	require.Equal(t, "messageType", e.Value.Note)
}
